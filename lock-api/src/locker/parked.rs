//! Leases whose guard is gone, but whose holder may still be working.
//!
//! A parked lease is neither renewed nor released. It keeps others out for the rest of its TTL, and
//! its locker can take it up again for as long as the server has it.

use std::{collections::HashMap, sync::Arc};

use foldhash::fast::RandomState;

use super::{Guard, Locker, closing::closed_error, core::Core};
use crate::{
    Effect, Extension, FencingToken, LockKey, Result, Timestamp,
    backend::Grant,
    lease::{End, record::Record},
    mutex::Mutex,
    observe,
};

/// A key, and the label of its holder unless that is the locker's.
pub(crate) type ParkedName = (LockKey, Option<String>);

#[derive(Debug, Default)]
pub(super) struct ParkedLeases(Mutex<HashMap<ParkedName, Parked, RandomState>>);

#[derive(Debug)]
struct Parked {
    record: Arc<Record>,
    /// When the lease has certainly ended on the server.
    forget_at: Timestamp,
}

impl ParkedLeases {
    fn insert(&self, name: ParkedName, record: Arc<Record>, now: Timestamp) {
        let mut leases = self.0.lock();
        // Sweeping only before the map would grow keeps the cost per insert constant.
        if leases.len() == leases.capacity() {
            leases.retain(|_, lease| now < lease.forget_at);
        }

        // The second TTL allows for drift, and for an extension that is still on its way.
        let forget_at = now + record.longest_ttl() * 2;
        leases.insert(name, Parked { record, forget_at });
    }

    fn remove(&self, name: &ParkedName, now: Timestamp) -> Option<Arc<Record>> {
        let lease = self.0.lock().remove(name)?;
        (now < lease.forget_at).then_some(lease.record)
    }
}

/// An attempt to take up a parked lease. If it is dropped unfinished, the lease is parked again.
struct Unparking<'a> {
    core: &'a Core,
    parked: Option<(ParkedName, Arc<Record>)>,
    /// The lease's new record. It is registered before the call, so that it misses no revocation.
    record: Arc<Record>,
}

impl Drop for Unparking<'_> {
    fn drop(&mut self) {
        let now = self.core.runtime().now();
        if !self.record.has_guard() {
            self.core.keeper.forget(self.record.id());
            self.record.end(End::Released, now);
        }
        if let Some((name, record)) = self.parked.take() {
            self.core.parked.insert(name, record, now);
        }
    }
}

impl Guard {
    /// Stops renewing the lease without releasing it. A lease that is lost is released as usual.
    pub(crate) fn park(self, label: Option<String>) {
        let core = Arc::clone(&self.core);
        let name = (self.key().clone(), label);
        let record = Arc::clone(&self.record);

        if self.is_valid() && self.disown() {
            core.runtime().notify_simulator(|sim| sim.note_parked(record.id()));
            core.parked.insert(name, record, core.runtime().now());
        }
    }
}

impl Locker {
    /// Extends a parked lease by its TTL and returns a new guard for it. Returns `None` if there is
    /// no such lease, or if it has ended. After an error or a cancellation it stays parked.
    pub(crate) async fn unpark(&self, name: ParkedName) -> Result<Option<Guard>> {
        let core = &self.core;
        let closed = |key: &LockKey| closed_error(Effect::None).with_key(key);
        if core.closing.has_begun() {
            return Err(closed(&name.0));
        }

        let since = core.runtime().now();
        let Some(parked) = core.parked.remove(&name, since) else { return Ok(None) };
        let token = parked.token().unwrap_or(FencingToken::MIN);
        let record = Arc::new(parked.with_id(parked.id()));
        core.start();
        core.keeper.register(Arc::clone(&record));
        let mut attempt =
            Unparking { core, parked: Some((name, parked)), record: Arc::clone(&record) };

        let key = record.request().key();
        let ttl = record.terms().ttl;
        let extending = core.backend().extend(key, record.id(), ttl);
        let extended = core.within(core.config().op_timeout_for(ttl), "extend", extending).await;
        if observe::report_error("extend", Some(key), extended)? == Extension::Lost {
            attempt.parked = None;
            return Ok(None);
        }

        let grant = Grant { token, ttl, since };
        if !record.accept_grant(&grant, core.runtime().now(), || 0.0, || core.closing.has_begun()) {
            return Err(closed(key));
        }
        attempt.parked = None;
        core.keeper.granted(record.id(), since);
        Ok(Some(Guard::new(Arc::clone(core), Arc::clone(&record))))
    }

    /// Returns a guard with which to release a parked lease. The guard is not valid.
    pub(crate) fn take_parked(&self, name: &ParkedName) -> Option<Guard> {
        let record = self.core.parked.remove(name, self.core.runtime().now())?;
        Some(Guard::new(Arc::clone(&self.core), record))
    }
}

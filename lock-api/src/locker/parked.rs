//! Leases whose guard is gone, but whose holder may still be working.
//!
//! A parked lease is neither renewed nor released. It keeps others out for the rest of its TTL, and
//! its locker can take it up again until then.

use std::{collections::HashMap, sync::Arc};

use foldhash::fast::RandomState;

use super::{Guard, Locker, closing::closed_error};
use crate::{
    Effect, Extension, FencingToken, LockKey, Result, Timestamp, backend::Grant,
    lease::record::Record, mutex::Mutex, observe,
};

/// A key, and the label of its holder unless that is the locker's.
pub(crate) type ParkedName = (LockKey, Option<String>);

#[derive(Debug, Default)]
pub(super) struct ParkedLeases(Mutex<HashMap<ParkedName, Parked, RandomState>>);

#[derive(Debug)]
struct Parked {
    record: Arc<Record>,
    token: FencingToken,
    valid_until: Timestamp,
}

impl ParkedLeases {
    fn insert(&self, name: ParkedName, lease: Parked, now: Timestamp) {
        let mut leases = self.0.lock();
        // Sweeping only before the map would grow keeps the cost per insert constant.
        if leases.len() == leases.capacity() {
            leases.retain(|_, lease| now < lease.valid_until);
        }
        leases.insert(name, lease);
    }

    /// Removes a lease, and puts it back when the result is dropped.
    fn borrow(&self, name: ParkedName, now: Timestamp) -> Borrowed<'_> {
        let lease = self.0.lock().remove(&name).filter(|lease| now < lease.valid_until);
        Borrowed { from: self, entry: lease.map(|lease| (name, lease)), now }
    }
}

/// A parked lease that one caller is taking up, so that no other does.
struct Borrowed<'a> {
    from: &'a ParkedLeases,
    entry: Option<(ParkedName, Parked)>,
    now: Timestamp,
}

impl Drop for Borrowed<'_> {
    fn drop(&mut self) {
        if let Some((name, lease)) = self.entry.take() {
            self.from.insert(name, lease, self.now);
        }
    }
}

impl Guard {
    /// Stops renewing the lease without releasing it. A lease that is lost is released as usual.
    pub(crate) fn park(self, label: Option<String>) {
        let core = Arc::clone(&self.core);
        let name = (self.key().clone(), label);
        let record = Arc::clone(&self.record);
        let lease = Parked { record, token: self.token(), valid_until: self.valid_until() };

        if self.is_valid() && self.disown() {
            core.parked.insert(name, lease, core.runtime().now());
        }
    }
}

impl Locker {
    /// Extends a parked lease by its TTL and returns a new guard for it. Returns `None` if there is
    /// no such lease, or if it has ended. After an error or a cancellation it stays parked.
    pub(crate) async fn unpark(&self, name: ParkedName) -> Result<Option<Guard>> {
        let core = &self.core;
        let since = core.runtime().now();
        let mut borrowed = core.parked.borrow(name, since);
        let Some(((key, _), Parked { record, token, .. })) = &borrowed.entry else {
            return Ok(None);
        };

        core.start();
        let ttl = record.terms().ttl;
        let extending = core.backend().extend(key, record.id(), ttl);
        let extended = core.within(core.config().op_timeout_for(ttl), "extend", extending).await;
        if observe::report_error("extend", Some(key), extended)? == Extension::Lost {
            borrowed.entry = None;
            return Ok(None);
        }

        let grant = Grant { token: *token, ttl, since };
        let record = Arc::new(record.with_id(record.id()));
        core.keeper.register(Arc::clone(&record));
        if !record.accept_grant(&grant, core.runtime().now(), || core.closing.has_begun()) {
            core.keeper.forget(record.id());
            return Err(closed_error(Effect::None).with_key(key));
        }

        borrowed.entry = None;
        core.keeper.granted(record.id(), since);
        Ok(Some(Guard::new(Arc::clone(core), record)))
    }
}

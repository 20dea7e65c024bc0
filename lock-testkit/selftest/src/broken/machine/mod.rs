//! A small, correct lock server. Each bug is one deviation from it.
//!
//! It only serves the catalogue of bugs: it never forgets ids, has no limits of size, and uses one
//! lock for everything. Without a bug it keeps the whole specification, and is tested for that.

mod ask;
mod end;
mod key;
mod look;
mod wait;

use std::{collections::BTreeMap, task::Waker};

use leasehold::{
    LeaseId, LockKey, Timestamp,
    backend::{AcquireRequest, Grant},
};

use self::key::Key;
pub(super) use self::wait::Turn;
use super::bug::Bug;

/// The server: its keys, and the calls that wait.
#[derive(Debug, Default)]
pub(super) struct Machine {
    bug: Option<Bug>,
    keys: BTreeMap<LockKey, Key>,
    /// The calls that wait. Each has the grant that it has not received yet, if there is one.
    waiting: BTreeMap<Call, Option<Grant>>,
    /// How many calls ever waited.
    calls: u64,
    /// The tasks that the next change wakes.
    wakers: Vec<Waker>,
    /// Requests that were refused, for a bug that grants them later.
    refused: Vec<AcquireRequest>,
    /// Deletions that are still to come, for a bug that releases late.
    late: Vec<(Timestamp, LockKey)>,
    /// How many failovers there were.
    failovers: u64,
}

/// A waiting call: its lease id, and a number of its own, because two calls may wait under one id.
pub(in crate::broken) type Call = (LeaseId, u64);

/// How often a promoted replica takes over, for the bugs of failovers.
const FAILOVER_NS: u64 = 64_000_000;

/// How far the replica lags behind when it takes over.
const LAG_NS: u64 = 10_000_000;

impl Machine {
    pub(super) fn new(bug: Option<Bug>) -> Self {
        Self { bug, ..Self::default() }
    }

    pub(super) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// The time on the server's clock.
    pub(super) fn time(&self, now: Timestamp) -> Timestamp {
        const STEP_AT: u64 = 30_000_000;
        const STEP: u64 = 15_000_000;
        if self.has(Bug::ServerClockStepsBack) && now.as_nanos() >= STEP_AT {
            return Timestamp::from_nanos(now.as_nanos() - STEP);
        }
        now
    }

    /// The name under which the server stores a key.
    fn place(&self, key: &LockKey) -> LockKey {
        match self.keys.keys().next() {
            Some(first) if self.has(Bug::KeysShareOneLock) => first.clone(),
            _ => key.clone(),
        }
    }

    fn key(&mut self, key: &LockKey) -> &mut Key {
        let (place, bug) = (self.place(key), self.bug);
        self.keys.entry(place).or_insert_with(|| Key::new(bug))
    }

    /// Brings all keys to `now`: removes leases that have ended, and grants waiters that fit.
    pub(super) fn settle(&mut self, now: Timestamp) {
        self.fail_over(now);
        self.delete_late(now);
        self.grant_refused(now);
        let mut granted = Vec::new();
        for key in self.keys.values_mut() {
            key.expire(now);
            granted.append(&mut key.grant_waiters(now));
        }
        for (id, grant) in granted {
            self.calls_of(id).for_each(|slot| *slot = Some(grant));
        }
    }

    fn fail_over(&mut self, now: Timestamp) {
        let count = now.as_nanos() / FAILOVER_NS;
        if count <= self.failovers {
            return;
        }
        self.failovers = count;
        let at = Timestamp::from_nanos(count * FAILOVER_NS);
        for key in self.keys.values_mut() {
            if self.bug == Some(Bug::TokenForgottenByFailover) {
                key.last = 0;
            }
            if self.bug == Some(Bug::GrantLostByFailover) {
                key.leases.retain(|lease| at.since(lease.granted_at).as_nanos() > LAG_NS.into());
            }
        }
    }

    fn delete_late(&mut self, now: Timestamp) {
        let (due, later) =
            std::mem::take(&mut self.late).into_iter().partition(|(at, _)| *at <= now);
        self.late = later;
        let due: Vec<(Timestamp, LockKey)> = due;
        for (_, key) in due {
            self.key(&key).leases.clear();
        }
    }

    fn grant_refused(&mut self, now: Timestamp) {
        for request in std::mem::take(&mut self.refused) {
            let key = self.key(request.key());
            key.expire(now);
            if key.leases.is_empty() && key.queue.is_empty() {
                let token = key.mint(now);
                key.grant(now, now, &request, token);
            } else {
                self.refused.push(request);
            }
        }
    }

    /// Takes the wakers of all waiters, so that they look at their keys again.
    pub(super) fn take_wakers(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.wakers)
    }

    /// Wakes this task at the next change.
    pub(super) fn watch(&mut self, waker: &Waker) {
        self.wakers.push(waker.clone());
    }

    /// The next instant at which a lease on one of the request's keys runs out.
    pub(super) fn next_end(&self, request: &AcquireRequest) -> Option<Timestamp> {
        let keys = request.keys().iter().filter_map(|key| self.keys.get(&self.place(key)));
        keys.flat_map(|key| key.leases.iter().map(|lease| lease.ends_at)).min()
    }
}

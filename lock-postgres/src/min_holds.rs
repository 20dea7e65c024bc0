//! Tracks whether a grant with a minimum hold has reached its caller.
//!
//! A minimum hold blocks its key for a set time, even after the lease is released or has expired.
//! But if the caller never received the grant, no work has run and the key must be freed. Only the
//! client can tell the difference.
//!
//! So each acquire is tracked by an [`OpenCall`]. If that call ends without a response, its grant
//! counts as [missing](Delivery::Missing). The backend then releases its id with the operation
//! `Leave`, which also ends the hold.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{
    __internal::{Mutex, blocks_for},
    Effect, LeaseId, Result, Runtime, Timestamp,
    backend::AcquireRequest,
};

/// An upper bound on how long a request that got no response can still reach the server.
const MAX_TRANSIT: Duration = Duration::from_secs(90);

/// How often outdated ids are forgotten.
const PRUNING_INTERVAL: Duration = Duration::from_secs(10);

/// What has become of the grant for an id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The server may have granted the lease, but no caller has received that response.
    Missing,
    /// A caller has the grant. No later call with the same id changes this.
    Received,
}

/// The [`Delivery`] of each recent request that has a minimum hold.
pub(crate) struct MinHoldTracker {
    runtime: Runtime,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    entries: BTreeMap<LeaseId, Entry>,
    next_pruning: Timestamp,
}

struct Entry {
    delivery: Delivery,
    forget_at: Timestamp,
}

impl State {
    fn delivery(&self, id: LeaseId) -> Option<Delivery> {
        self.entries.get(&id).map(|entry| entry.delivery)
    }
}

impl MinHoldTracker {
    pub(crate) fn new(runtime: Runtime) -> Self {
        Self { runtime, state: Mutex::default() }
    }

    /// `None` if the id is not tracked, in which case an ordinary release is right for it.
    pub(crate) fn delivery(&self, id: LeaseId) -> Option<Delivery> {
        self.state.lock().delivery(id)
    }

    /// Call this before `request` is sent. Its grant counts as missing if the returned value is
    /// dropped without a response.
    pub(crate) const fn begin_call<'a>(&'a self, request: &'a AcquireRequest) -> OpenCall<'a> {
        OpenCall { tracker: self, request, delivery: Some(Delivery::Missing) }
    }

    /// Records that a `Leave` has ended the lease of an id whose grant was missing. The id is still
    /// tracked for as long as a delayed copy of its request could be granted.
    pub(crate) fn record_leave(&self, id: LeaseId) {
        self.remember(id, Delivery::Missing, MAX_TRANSIT);
    }

    fn remember(&self, id: LeaseId, delivery: Delivery, retention: Duration) {
        let now = self.runtime.now();
        let mut state = self.state.lock();

        if now >= state.next_pruning {
            state.next_pruning = now + PRUNING_INTERVAL;
            state.entries.retain(|_, entry| entry.forget_at > now);
        }

        let was_received = state.delivery(id) == Some(Delivery::Received);
        if was_received && delivery == Delivery::Missing {
            return;
        }
        state.entries.insert(id, Entry { delivery, forget_at: now + retention });
    }

    fn forget(&self, id: LeaseId) {
        self.state.lock().entries.remove(&id);
    }
}

/// An acquire that is in progress. Dropping it records the delivery of its grant.
pub(crate) struct OpenCall<'a> {
    tracker: &'a MinHoldTracker,
    request: &'a AcquireRequest,
    /// What is recorded when the call ends. `None` if this call was granted nothing.
    delivery: Option<Delivery>,
}

impl OpenCall<'_> {
    /// Records the outcome that the caller is about to receive. `is_grant` tells a grant from a
    /// refusal.
    pub(crate) fn end<T>(mut self, outcome: &Result<T>, is_grant: fn(&T) -> bool) {
        self.delivery = match outcome {
            Ok(value) if is_grant(value) => Some(Delivery::Received),
            Err(error) if error.effect() == Effect::Unknown => Some(Delivery::Missing),
            Ok(_) | Err(_) => None,
        };
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        let Self { tracker, request, delivery } = *self;
        if request.min_hold().is_none() {
            return;
        }

        let id = request.id();
        let blocking_time = blocks_for(request);

        match delivery {
            Some(Delivery::Missing) => {
                tracker.remember(id, Delivery::Missing, blocking_time + MAX_TRANSIT);
            }
            // `Received` only keeps a later call with this id from ending the hold. None can come.
            Some(Delivery::Received) if request.has_single_use_id() => tracker.forget(id),
            Some(Delivery::Received) => tracker.remember(id, Delivery::Received, blocking_time),
            None => {}
        }
    }
}

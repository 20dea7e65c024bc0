//! Tracks whether a grant with a minimum hold has reached its caller.
//!
//! The server keeps a minimum hold after a release or an expiry. But if the caller never received
//! the grant, no work has run and the key must be freed. Only the client can tell the difference.
//!
//! So each acquire is tracked by an [`OpenCall`]. If that ends without a response, its grant counts
//! as [missing](Delivery::Missing), and a release of its id is sent as `leave`, which also ends the
//! hold.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{
    __internal::{Mutex, blocks_for},
    Effect, LeaseId, Result, Runtime, Timestamp,
    backend::AcquireRequest,
};

/// Longer than a request without a response can still be on its way.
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

pub(crate) struct MinHoldTracker {
    runtime: Runtime,
    ids: Mutex<Ids>,
}

#[derive(Default)]
struct Ids {
    /// Each with the instant until which it is remembered.
    deliveries: BTreeMap<LeaseId, (Delivery, Timestamp)>,
    next_pruning: Timestamp,
}

impl MinHoldTracker {
    pub(crate) fn new(runtime: Runtime) -> Self {
        Self { runtime, ids: Mutex::default() }
    }

    /// `None` for an id without a minimum hold, and for one that needs no special release.
    pub(crate) fn delivery(&self, id: LeaseId) -> Option<Delivery> {
        self.ids.lock().deliveries.get(&id).map(|(delivery, _until)| *delivery)
    }

    /// Call this before `request` is sent. Its grant counts as missing if the returned value is
    /// dropped without a response.
    pub(crate) const fn begin_call<'a>(&'a self, request: &'a AcquireRequest) -> OpenCall<'a> {
        OpenCall { holds: self, request, delivery: Some(Delivery::Missing) }
    }

    /// Records that the server has ended the lease of an id whose grant was missing. From then on,
    /// only a call in transit matters.
    pub(crate) fn abandoned(&self, id: LeaseId) {
        self.remember(id, Delivery::Missing, MAX_TRANSIT);
    }

    fn remember(&self, id: LeaseId, delivery: Delivery, time: Duration) {
        let now = self.runtime.now();
        let mut ids = self.ids.lock();

        if now >= ids.next_pruning {
            ids.next_pruning = now + PRUNING_INTERVAL;
            ids.deliveries.retain(|_, (_, until)| *until > now);
        }

        let has_received = matches!(ids.deliveries.get(&id), Some((Delivery::Received, _)));
        if !has_received || delivery == Delivery::Received {
            ids.deliveries.insert(id, (delivery, now + time));
        }
    }
}

/// A try or a wait that is under way.
pub(crate) struct OpenCall<'a> {
    holds: &'a MinHoldTracker,
    request: &'a AcquireRequest,
    /// What is recorded when the call ends. `None` if this call was granted nothing.
    delivery: Option<Delivery>,
}

impl OpenCall<'_> {
    /// Records the outcome that the caller is about to receive.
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
        let Self { holds, request, delivery } = *self;
        if request.min_hold().is_none() {
            return;
        }

        let id = request.id();
        let lifetime = blocks_for(request);

        match delivery {
            Some(Delivery::Missing) => {
                holds.remember(id, Delivery::Missing, lifetime + MAX_TRANSIT);
            }
            // Nobody asks under such an id after its grant, so it takes no memory for its hold.
            Some(Delivery::Received) if request.has_single_use_id() => {
                holds.ids.lock().deliveries.remove(&id);
            }
            Some(Delivery::Received) => holds.remember(id, Delivery::Received, lifetime),
            None => {}
        }
    }
}

//! One round with a request for several keys, through `Locker::lock_all`.

use futures::FutureExt as _;
use leasehold::{Extension, Lease, LeaseSet, Release};

use super::{Worker, entry::LogEntry};
use crate::{
    client_log::{EndReason, HeldLease, RequestOptions},
    expectation::Excuse,
    rng::SeededRng,
};

impl Worker {
    pub(super) async fn lock_several(
        &self,
        keys: &[usize],
        options: RequestOptions,
        rng: &mut SeededRng,
    ) {
        let entry = self.log_request(keys, options);
        let names: Vec<_> = keys.iter().map(|key| &self.workload.keys[*key]).collect();

        // The order of the keys in the request must not matter.
        let mut order = names.clone();
        order.rotate_left(rng.pick(&[0, 1]));
        let request = self.locker.lock_all(order).label(entry.request.to_string()).ttl(options.ttl);
        let Ok(set) = request.wait(options.wait).keep_alive().acquire().await else {
            return entry.end(EndReason::Refused);
        };

        let leases: Vec<_> = names.iter().filter_map(|key| set.lease(key)).collect();
        entry.expect(leases.len() == keys.len(), "`lock_all` has left a key out", Excuse::Nothing);
        for (position, &lease) in leases.iter().enumerate() {
            entry.record_guard(position, HeldLease::Guarded(lease.clone()));
        }
        check_set_matches_leases(&entry, &set, &leases);

        self.hold(leases[0], rng.duration_below(self.workload.holds), rng.percent(60)).await;
        if rng.percent(self.workload.mix.changes) {
            let min_expiry = self.node.runtime().now() + options.ttl * 98 / 100;
            let is_extended = matches!(set.extend(options.ttl).await, Ok(Extension::Extended));
            let is_short = is_extended
                && leases.iter().any(|lease| lease.is_valid() && lease.valid_until() < min_expiry);
            entry.expect(!is_short, "an extension has left a key out", Excuse::Servers);
        }
        if rng.percent(50) {
            self.hold_through_the_storm(leases[0]).await;
        }
        check_set_matches_leases(&entry, &set, &leases);

        entry.end(EndReason::Done);
        match rng.in_range(0..10) {
            0..2 => drop(set),
            2..6 => {
                // `NotHeld` does not say which key was lost, so it is not recorded.
                if let response @ Ok(Release::Released) = set.release().await {
                    entry.record_release(&response);
                }
            }
            _ => entry.finish(set.finish()).await,
        }
    }
}

/// A set must report the state of its weakest lease.
fn check_set_matches_leases(entry: &LogEntry<'_>, set: &LeaseSet, leases: &[&Lease]) {
    let is_consistent = set.is_valid() == leases.iter().all(|lease| lease.is_valid())
        && set.loss().is_some() == leases.iter().any(|lease| lease.loss().is_some())
        && Some(set.valid_until()) == leases.iter().map(|lease| lease.valid_until()).min()
        && Some(set.remaining()) == leases.iter().map(|lease| lease.remaining()).min();
    entry.expect(is_consistent, "a set is valid without one of its keys", Excuse::Nothing);

    let is_lost = leases.iter().any(|lease| lease.lost().now_or_never().is_some());
    let is_notified = set.lost().now_or_never().is_some();
    entry.expect(is_notified == is_lost, "a set has not told of its loss", Excuse::Nothing);
}

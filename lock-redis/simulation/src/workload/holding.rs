//! What a holder does with its guard: wait, extend, downgrade or return permits.

use std::time::Duration;

use futures::FutureExt as _;
use leasehold::{Downgrade, Extension, Guard, Lease};

use super::{Worker, entry::LogEntry};
use crate::{client_log::RequestOptions, expectation::Excuse, rng::SeededRng, share::Share};

/// How long after a storm some holders keep their leases.
const AFTER_A_STORM: Duration = Duration::from_secs(10);
/// Shorter than every TTL, so that this extension usually changes nothing.
const SHORT_EXTENSION: Duration = Duration::from_secs(1);
/// Longer than most TTLs, and than the faults of most runs.
const LONG_EXTENSION: Duration = Duration::from_secs(25);

impl Worker {
    /// Simulates work that takes `time`. Only some holders stop when they lose their lease.
    pub(super) async fn hold(&self, lease: &Lease, time: Duration, stops_on_loss: bool) {
        let work = self.sleep(time).boxed();
        let lost = lease.lost().boxed();
        if stops_on_loss { drop(futures::future::select(work, lost).await) } else { work.await }
    }

    /// Whether a storm is in progress or has just ended, in a workload that waits for that.
    pub(super) fn is_in_storm(&self) -> bool {
        let last = self.log.lock().last_storm.get().filter(|_| self.workload.outlasts_storms);
        last.is_some_and(|at| self.now() < self.until.min(at + AFTER_A_STORM))
    }

    /// Holds a lease until the recovery is over, since most faults can harm only such a lease.
    pub(super) async fn hold_through_the_storm(&self, lease: &Lease) {
        while self.is_in_storm() && lease.is_valid() {
            self.sleep(Duration::from_secs(1)).await;
        }
    }

    /// Downgrades or extends a lease. Returns the TTL of the extension, or zero if there was none.
    pub(super) async fn change(
        &self,
        entry: &LogEntry<'_>,
        guard: &mut Guard,
        rng: &mut SeededRng,
    ) -> Duration {
        let RequestOptions { share, renews, .. } =
            self.log.lock().acquisitions[entry.request].options;
        let is_writer = share == Share::All && guard.lease().key().as_str().starts_with('r');

        if is_writer || share.permits() > 1 {
            self.narrow(entry, guard).await;
            Duration::ZERO
        } else if rng.percent(self.workload.mix.rarities * 2) {
            self.extend(entry, guard, SHORT_EXTENSION).await;
            SHORT_EXTENSION
        } else if renews {
            Duration::ZERO
        } else {
            let usual = Duration::from_millis(rng.pick(&self.workload.ttls).into());
            let ttl =
                if rng.percent(self.workload.mix.rarities * 4) { LONG_EXTENSION } else { usual };

            // The change takes effect at some point during the call, so record both ends.
            entry.record_change(share);
            self.extend(entry, guard, ttl).await;
            entry.record_change(share);
            ttl
        }
    }

    /// Extends a lease, and checks its guard against the response.
    pub(super) async fn extend(&self, entry: &LogEntry<'_>, lease: &Lease, ttl: Duration) {
        let was_valid = lease.is_valid();
        let min_expiry = lease.valid_until().max(self.node.runtime().now() + ttl * 98 / 100);
        let response = lease.extend(ttl).await;

        let is_ignored = matches!(response, Ok(Extension::Lost)) && lease.is_valid();
        entry.expect(!is_ignored, "a guard has outlived a refused extension", Excuse::Nothing);
        if matches!(response, Ok(Extension::Extended)) {
            entry.expect(was_valid, "an extension has revived a guard", Excuse::Nothing);
            entry.expect(
                lease.valid_until() >= min_expiry,
                "an extension is too short",
                Excuse::Servers,
            );
        }
    }

    /// Downgrades an exclusive lease, or returns one permit.
    pub(super) async fn narrow(&self, entry: &LogEntry<'_>, guard: &mut Guard) {
        let share = self.log.lock().acquisitions[entry.request].options.share;
        let narrowed = if share == Share::All {
            entry.record_change(Share::Read);
            guard.downgrade().await
        } else {
            let kept = share.permits() - 1;
            entry.record_change(Share::Permits(kept));
            guard.keep_permits(kept).await
        };

        let is_ignored = matches!(narrowed, Ok(Downgrade::Lost)) && guard.is_valid();
        entry.expect(!is_ignored, "a guard has outlived a refused downgrade", Excuse::Nothing);
        if matches!(narrowed, Ok(Downgrade::Downgraded)) {
            self.log.lock().acquisitions[entry.request].narrowed = Some(self.now());
        }
    }
}

//! The basic tasks of most workloads: random rounds, permanent leases and probes.

use std::time::Duration;

use super::Worker;
use crate::{
    client_log::{EndReason, RequestOptions, Time, millis},
    rng::SeededRng,
    share::Share,
    workload_config::{COLLECTION_TIME, PROBE_KEYS},
};

impl Worker {
    /// Makes one random request after another. `pauses` bounds the time between them, in ms.
    pub(super) async fn run_rounds(&self, mut rng: SeededRng, pauses: &[u32]) {
        // A process that has just started often makes a request immediately.
        let mut pause = if rng.percent(50) { Duration::ZERO } else { rng.duration_below(pauses) };
        while self.now() + pause < self.until {
            self.sleep(pause).await;

            // Each round has its own generator, so that a fault in it changes no later choice.
            let round_rng = &mut rng.split();
            if self.role().has_locker() {
                self.round(round_rng).await;
            } else {
                let _may_fail = self.direct_round(round_rng).await;
            }

            pause = Duration::from_millis(20) + rng.duration_below(pauses);
        }
    }

    /// Takes a read lock on the key that is reserved for that, and holds it until the end.
    pub(super) async fn keep_read_lock(&self, after: Duration) {
        self.sleep(after).await;
        self.keep(
            self.workload.keys.len() + PROBE_KEYS,
            Share::Read,
            self.workload.longest_ttl() / 3,
        )
        .await;
    }

    /// Acquires one of a collector's keys, and keeps it. The keys are spread evenly over time.
    pub(super) async fn collect(&self, key: usize, from: u32) {
        let after = u64::from(COLLECTION_TIME) * (key as u64 + 1) / self.workload.keys.len() as u64;
        let at = Time::from_millis(u64::from(from) + after);
        self.sleep_until(at).await;

        let wait = Duration::from_secs(1);
        match self.workload.mix.min_holds {
            100 => self.leave_a_hold(key, wait).await,
            _ => self.keep(key, Share::All, wait).await,
        }
    }

    /// Takes a lease and releases it, so that only its minimum hold keeps the key.
    async fn leave_a_hold(&self, key: usize, wait: Duration) {
        let min_hold = millis(self.workload.mix.min_hold);
        let options = RequestOptions {
            min_hold,
            may_outlast_guard: true,
            ..RequestOptions::new(Share::All, self.workload.longest_ttl(), wait)
        };

        let request = self.request(&self.locker, key, options.share).min_hold(min_hold);
        if let Some((entry, guard)) = self.acquire(request, key, options, wait * 3).await {
            entry.end(EndReason::Done);
            entry.record_release(&guard.release().await);
        }
    }

    /// Acquires a key, and renews its lease until the end.
    pub(super) async fn keep(&self, key: usize, share: Share, wait: Duration) {
        let options = RequestOptions {
            renews: true,
            ..RequestOptions::new(share, self.workload.longest_ttl(), wait)
        };
        self.hold_during(key, options, self.sleep(self.until)).await;
    }

    /// Keeps requesting free keys, so that the oracle sees when the servers grant locks.
    pub(super) async fn probe(&self, mut rng: SeededRng) {
        while self.now() < self.until {
            self.lock_free_key(&mut rng, Duration::from_secs(1)).await;
            self.sleep(rng.duration_below(&[1_000])).await;
        }
    }

    /// Acquires and releases one of the probe keys. Returns whether it was granted.
    pub(super) async fn lock_free_key(&self, rng: &mut SeededRng, wait: Duration) -> bool {
        let key =
            self.workload.keys.len() + rng.in_range(0..PROBE_KEYS.try_into().unwrap_or(1)) as usize;
        let ttl = Duration::from_secs(3);
        let options =
            RequestOptions { expects_free_key: true, ..RequestOptions::new(Share::All, ttl, wait) };

        let acquired = self.acquire(self.locker.lock(self.key(key)), key, options, wait * 10).await;
        let Some((entry, guard)) = acquired else { return false };
        entry.end(EndReason::Done);
        entry.record_release(&guard.release().await);
        true
    }

    /// Retries until this process gets a lock. If the backend never recovers, the run times out.
    pub(super) async fn await_recovery(&self, rng: &mut SeededRng) {
        while !self.lock_free_key(rng, Duration::from_secs(10)).await {
            self.node.runtime().sleep(Duration::from_secs(1)).await;
        }
    }
}

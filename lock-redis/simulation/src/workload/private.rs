//! Short scenarios on keys that no other task uses, so that their outcome is predictable.

use std::time::Duration;

use futures::future::{Either, join_all, select, try_join, try_join_all};
use leasehold::{
    Result, Ttl,
    backend::{AcquireRequest, TryAcquire},
};

use super::{Worker, entry::LogEntry};
use crate::{
    client_log::millis, expectation::Excuse, rng::SeededRng, workload_config::QUARANTINE_MAX_TTL,
};

/// How long a request takes to join a queue on healthy servers.
const QUEUEING_TIME: Duration = Duration::from_millis(300);
/// A little less than half the default `op_timeout`.
const HALF_OP_TIMEOUT: Duration = Duration::from_millis(450);

impl Worker {
    /// Repeatedly drops a guard and immediately tries to lock its key again. That attempt must wait
    /// for the pending release, for up to half its timeout.
    pub(super) async fn relock(&self, mut rng: SeededRng) {
        while self.now() < self.until {
            let key = self.private_key("again");
            let guard = self.locker.lock(&key).fail_fast().await;
            self.sleep(Duration::from_millis(20) + rng.duration_below(&[400])).await;
            if guard.map(drop).is_err() {
                continue;
            }

            let response =
                self.with_timeout(HALF_OP_TIMEOUT, self.locker.lock(&key).fail_fast()).await;
            if response.is_some_and(|response| response.is_err_and(|error| error.is_contended())) {
                return self.node.fail("a try has passed the release of its own locker");
            }
        }
    }

    /// Runs a random one of the scenarios below, and attributes any violation to `entry`.
    pub(super) async fn run_private_scenario(&self, entry: &LogEntry<'_>, rng: &mut SeededRng) {
        let checked = match rng.in_range(0..3) {
            0 => self.lose_a_key_of_a_set(entry).await,
            1 => self.send_late_request_after_handoff(entry).await,
            _ => self.wait_through_compaction(entry).await,
        };
        entry.expect(checked.is_ok(), "a call on a private key has failed", Excuse::AnyFault);
    }

    /// Ends one lease of a set without notifying the holder, so that only a renewal can detect it.
    async fn lose_a_key_of_a_set(&self, entry: &LogEntry<'_>) -> Result<()> {
        let ttl = millis(1_500);
        let keys = ["first", "second"].map(|name| self.private_key(name));
        let set = self.locker.lock_all(&keys).ttl(ttl).keep_alive().acquire().await?;
        if let Some(lease) = set.lease(&keys[entry.request % 2]) {
            self.node.backend().release(lease.key(), lease.id()).await?;
        }

        self.node.runtime().sleep(ttl).await;
        entry.expect(!set.is_valid(), "a set has outlived one of its keys", Excuse::Servers);
        Ok(())
    }

    /// A key must remember a released id, even across a handoff to a waiter.
    async fn send_late_request_after_handoff(&self, entry: &LogEntry<'_>) -> Result<()> {
        let key = self.private_key("handoff");
        let holder = self.locker.lock(&key).ttl(QUARANTINE_MAX_TTL).await?;
        let late =
            AcquireRequest::new(holder.key().clone(), self.node.runtime().lease_id(), Ttl::MIN);
        self.node.backend().release(late.key(), late.id()).await?;

        let releasing = async {
            self.node.runtime().sleep(QUEUEING_TIME).await;
            holder.finish().await
        };
        let (successor, ()) =
            try_join(self.locker.lock(&key).ttl(QUARANTINE_MAX_TTL), releasing).await?;
        successor.finish().await?;

        let is_granted =
            matches!(self.node.backend().try_acquire(&late).await, Ok(TryAcquire::Granted(_)));
        entry.expect(!is_granted, "a handoff has forgotten a release", Excuse::AnyFault);
        Ok(())
    }

    /// Cancels so many waiters that the queue is compacted. The others must keep their order.
    async fn wait_through_compaction(&self, entry: &LogEntry<'_>) -> Result<()> {
        let key = self.private_key("queue");
        let request = || self.locker.lock(&key).ttl(QUARANTINE_MAX_TTL);
        let holder = request().await?;

        let mut waiters = [request(), request(), request()];
        for waiter in &mut waiters {
            let leaving = join_all((0..40).map(|_| request()));
            if let Some(Either::Left((response, _))) =
                self.with_timeout(QUEUEING_TIME, select(waiter, leaving)).await
            {
                return response.map(drop);
            }
            self.node.runtime().sleep(QUEUEING_TIME).await;
        }

        drop(holder);
        let tokens =
            try_join_all(waiters.map(async |waiter| waiter.await.map(|guard| guard.token())))
                .await?;
        entry.expect(tokens.is_sorted(), "a queue has lost its order", Excuse::AnyFault);
        Ok(())
    }

    /// A key or the name of a job that no other task uses.
    pub(super) fn private_key(&self, purpose: &str) -> String {
        let mut log = self.log.lock();
        log.private_keys += 1;
        format!("{purpose}-{}", log.private_keys)
    }
}

//! Short programs on keys that nobody else uses, so that they know what to expect.

use std::time::Duration;

use futures::future::{Either, join_all, select, try_join, try_join_all};
use leasehold::{
    Result, Ttl,
    backend::{AcquireRequest, TryAcquire},
};

use super::{Program, entry::Entry};
use crate::{book::millis, dice::Dice, expectation::Excuse, habits::SHORT_TTLS};

/// How long a request takes to get its place in a queue on well servers.
const TO_QUEUE: Duration = Duration::from_millis(300);
/// A little less than half the default `op_timeout`.
const HALF_A_TRY: Duration = Duration::from_millis(450);

impl Program {
    /// Drops a guard and tries its key at once, again and again. Such a try waits for the release
    /// for half of its time.
    pub(super) async fn relock(&self, mut dice: Dice) {
        while self.now() < self.until {
            let key = self.private_key("again");
            let guard = self.locker.lock(&key).fail_fast().await;
            self.sleep(Duration::from_millis(20) + dice.span(&[400])).await;
            if guard.map(drop).is_err() {
                continue;
            }

            let answer = self.within(HALF_A_TRY, self.locker.lock(&key).fail_fast()).await;
            if answer.is_some_and(|answer| answer.is_err_and(|error| error.is_contended())) {
                return self.node.fail("a try has passed the release of its own locker");
            }
        }
    }

    /// Runs one of the programs below. Its surprises count as those of this entry.
    pub(super) async fn check_in_private(&self, entry: &Entry<'_>, dice: &mut Dice) {
        let checked = match dice.number(0..3) {
            0 => self.lose_a_key_of_a_set(entry).await,
            1 => self.send_a_copy_after_a_handoff(entry).await,
            _ => self.wait_among_many_that_leave(entry).await,
        };
        entry.expect(checked.is_ok(), "a call on a private key has failed", Excuse::AnyFault);
    }

    /// Ends one key of a set without a message, which only its renewals can notice.
    async fn lose_a_key_of_a_set(&self, entry: &Entry<'_>) -> Result<()> {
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

    /// A key must remember an id that was given up, also when it passes to a waiter.
    async fn send_a_copy_after_a_handoff(&self, entry: &Entry<'_>) -> Result<()> {
        let key = self.private_key("handoff");
        let holder = self.locker.lock(&key).ttl(SHORT_TTLS).await?;
        let late =
            AcquireRequest::new(holder.key().clone(), self.node.runtime().lease_id(), Ttl::MIN);
        self.node.backend().release(late.key(), late.id()).await?;

        let handing_on = async {
            self.node.runtime().sleep(TO_QUEUE).await;
            holder.finish().await
        };
        let (successor, ()) = try_join(self.locker.lock(&key).ttl(SHORT_TTLS), handing_on).await?;
        successor.finish().await?;

        let is_granted =
            matches!(self.node.backend().try_acquire(&late).await, Ok(TryAcquire::Granted(_)));
        entry.expect(!is_granted, "a handoff has forgotten a release", Excuse::AnyFault);
        Ok(())
    }

    /// So many waiters leave that the queue is compacted. Those that stay must keep their order.
    async fn wait_among_many_that_leave(&self, entry: &Entry<'_>) -> Result<()> {
        let key = self.private_key("queue");
        let request = || self.locker.lock(&key).ttl(SHORT_TTLS);
        let holder = request().await?;

        let mut waiters = [request(), request(), request()];
        for waiter in &mut waiters {
            let leaving = join_all((0..40).map(|_| request()));
            if let Some(Either::Left((answer, _))) =
                self.within(TO_QUEUE, select(waiter, leaving)).await
            {
                return answer.map(drop);
            }
            self.node.runtime().sleep(TO_QUEUE).await;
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
        let mut pages = self.book.open();
        pages.private_keys += 1;
        format!("{purpose}-{}", pages.private_keys)
    }
}

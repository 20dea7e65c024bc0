//! Ends a locker in bounded time.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::future::{BoxFuture, Either, select};

use super::Locker;
use crate::{
    LockBackend, LockKey, Loss, Timestamp,
    lease::{End, record::Record},
    time::timeout_at,
};

/// What a shutdown left behind.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
#[must_use]
pub struct ShutdownReport {
    /// Keys whose guards were still alive when the timeout was near. Their holders were notified of
    /// the loss, and what they did not release themselves by the timeout was released for them.
    pub taken_away: Vec<LockKey>,
    /// Releases that the backend had not confirmed at the end of the shutdown. Those leases end
    /// with their ttl.
    pub unconfirmed: usize,
}

impl ShutdownReport {
    /// Whether everything was released, by its own holders, and confirmed.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        *self == Self::default()
    }
}

impl<B: LockBackend + ?Sized> Locker<B> {
    /// Ends every acquisition, waits until all guards are dropped, and releases what is left.
    ///
    /// From this call on every acquisition fails with [`Closed`](crate::ErrorKind::Closed), also
    /// one that waits already. Such a request need not be polled or dropped: the shutdown takes it
    /// out of its queue, and gives back what it was granted.
    ///
    /// Guards stay valid, and are renewed, until they are dropped or
    /// `timeout` is near. Then the remaining leases are lost: [`Lease::lost`](crate::Lease::lost)
    /// notifies their holders, who have half an operation's timeout to stop before the leases are
    /// released, however short `timeout` is.
    ///
    /// The shutdown ends within `timeout` plus one operation's timeout. If nothing is held, it does
    /// not wait for a server that can't be reached. After it, neither the locker's drop nor the end
    /// of `main` waits for a release.
    ///
    /// With a clock that a test advances by hand, the waits for guards and for repeated releases
    /// end only when the test advances it.
    ///
    /// # Cancellation safety
    /// The locker stays closed. Call this again to continue the shutdown.
    pub async fn shutdown(&self, timeout: Duration) -> ShutdownReport {
        self.erased().shutdown_boxed(timeout).await
    }
}

impl Locker {
    fn shutdown_boxed(self, timeout: Duration) -> BoxFuture<'static, ShutdownReport> {
        Box::pin(async move {
            let core = &self.core;
            core.start();
            core.closing.begin();

            let dropping = pin!(core.closing.drop_requests(core.runtime()));
            match select(dropping, pin!(self.end_leases(timeout))).await {
                Either::Left(((), ending)) => ending.await,
                Either::Right((report, _)) => report,
            }
        })
    }

    /// Waits for the guards, releases what is left, and signs off.
    async fn end_leases(&self, timeout: Duration) -> ShutdownReport {
        let core = &self.core;

        // Holders may finish until shortly before the deadline.
        let deadline = core.runtime().now() + timeout;
        let unconfirmed_before = core.reaper.unconfirmed();
        let notice = deadline.before(core.config().op_timeout().min(timeout) / 2);
        timeout_at(core.runtime().clock(), notice, self.all_ended()).await;

        let taken_away = self.end_the_rest();
        if !taken_away.is_empty() {
            // The next holders must not start while the old ones are still about to stop.
            let stopped = core.runtime().now() + core.config().op_timeout() / 2;
            core.runtime().sleep_until(stopped).await;
        }
        self.release_the_rest();

        // If a pause of the machine used up the time, the releases still get some time to be
        // sent.
        let op_timeout = core.config().op_timeout();
        let now = core.runtime().now();
        let end = (deadline + op_timeout).max(now + op_timeout / 2);
        self.drain(end).await;

        // A sign-off may have to outlast a planned failover, as when a node is drained.
        let sign_off_deadline = end.min(core.runtime().now() + op_timeout * 3 / 2);
        // After a fork, it is the parent's to sign off.
        if core.runtime().ready().is_ok() {
            timeout_at(core.runtime().clock(), sign_off_deadline, core.backend().sign_off()).await;
        }

        core.reaper.end_errands();
        let unconfirmed =
            core.reaper.pending() as u64 + core.reaper.unconfirmed() - unconfirmed_before;
        ShutdownReport {
            taken_away,
            unconfirmed: usize::try_from(unconfirmed).unwrap_or(usize::MAX),
        }
    }

    /// Waits until every guard is gone or lost, and every request has ended. Only requests that
    /// other threads were polling have outlived the beginning of the shutdown.
    async fn all_ended(&self) {
        loop {
            let mut leases = self.core.keeper.leases();
            leases.retain(|lease| lease.ended().is_none());
            if leases.is_empty() {
                return;
            }

            for lease in leases {
                ended(&lease).await;
            }
        }
    }

    /// Ends the leases that are still held, and returns their keys.
    fn end_the_rest(&self) -> Vec<LockKey> {
        let now = self.core.runtime().now();
        let mut keys = Vec::new();
        for lease in self.core.keeper.leases().iter().filter(|lease| lease.has_guard()) {
            let _first = lease.end(End::Lost(Loss::Shutdown), now);
            // This includes leases that another shutdown ended.
            if lease.loss() == Some(Loss::Shutdown) {
                keys.extend_from_slice(lease.keys());
            }
        }
        keys
    }

    /// Releases the leases that the shutdown ended, except those that their holders have released
    /// since.
    fn release_the_rest(&self) {
        for lease in self.core.keeper.leases() {
            if lease.loss() == Some(Loss::Shutdown) {
                lease.take_away();
                self.core.release_orphaned(&lease);
            }
        }
    }

    /// Waits for the answers to the releases, until `deadline` at the latest.
    async fn drain(&self, deadline: Timestamp) {
        let runtime = self.core.runtime();
        // Only a backend that detects silence lets a release wait for longer than `op_timeout`.
        let first_tries = runtime.now() + self.core.config().op_timeout();
        let first_tries = self.core.detects_silence.then_some(first_tries);

        let draining = async {
            self.all_ended().await;
            self.core.reaper.drained(runtime, first_tries).await;
        };
        timeout_at(runtime.clock(), deadline, draining).await;
    }
}

async fn ended(lease: &Arc<Record>) {
    loop {
        let changed = lease.changed().notified();
        if lease.ended().is_some() {
            return;
        }
        changed.await;
    }
}

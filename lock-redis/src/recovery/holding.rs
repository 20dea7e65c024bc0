//! What operations report to the roll call, and when their answers count.

use std::{pin::Pin, sync::Arc, time::Duration};

use leasehold::{AcquireRequest, Effect, FencingToken, Grant, LeaseId, Result, Timestamp, Ttl};

use super::roll::{RollCall, epoch_over};
use crate::{
    args::AcquireArgs,
    connection::{Connection, Epoch},
};

/// How much later than its request a lease may begin.
const ON_ITS_WAY: Duration = Duration::from_secs(1);

impl RollCall {
    /// Runs an operation that may grant or extend a lease with this ttl. If the server does not list this process for that long, a roll
    /// call is sent in the same round trip.
    pub(crate) async fn run_as_listed_holder<T>(
        &self,
        connection: &Connection,
        now: Timestamp,
        ttl: Ttl,
        run: Pin<&mut impl Future<Output = Result<T>>>,
    ) -> Result<T> {
        let lasts = ttl.get() + ON_ITS_WAY;
        if self.grace.is_none() || self.lists(now + lasts) {
            return run.await;
        }
        // If the roll call fails, that is noticed later, and only if a lease was granted.
        Box::pin(futures::future::join(self.extend_listing(connection, lasts), run)).await.1
    }

    /// Makes sure that the server lists this process until a lease with this ttl has ended. No caller may receive the lease before that.
    async fn ensure_listed(&self, connection: &Connection, ttl: Ttl) -> Result<()> {
        if self.lists(self.runtime.now() + ttl.get()) {
            return Ok(());
        }
        let said = Box::pin(self.extend_listing(connection, ttl.get())).await;
        said.map_err(|error| error.with_effect(Effect::Unknown))
    }

    /// Takes note of a lease that the server granted in this epoch. An error if the epoch is over.
    pub(crate) async fn granted(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        request: &AcquireRequest,
        args: &Arc<AcquireArgs>,
        grant: &Grant,
    ) -> Result<()> {
        if self.grace.is_none() {
            return Ok(());
        }
        if !self.process.leases.granted(self.number, epoch, request, args, grant) {
            return Err(epoch_over());
        }
        self.ensure_listed(connection, grant.ttl)
            .await
            .inspect_err(|_| self.process.leases.lost(request.id()))
    }

    /// Takes note of a lease that a waiter was granted, by a message from the epoch with this mark. Returns whether the waiter may have it.
    pub(crate) fn accept_grant(
        &self,
        mark: &str,
        request: &AcquireRequest,
        args: &Arc<AcquireArgs>,
        grant: &Grant,
    ) -> bool {
        if self.grace.is_none() {
            return true;
        }
        let epoch = self.epoch();
        let leases = &self.process.leases;
        if epoch.mark() != mark || !leases.granted(self.number, &epoch, request, args, grant) {
            return false;
        }
        let listed = self.lists(self.runtime.now() + grant.ttl.get());
        if !listed {
            self.process.leases.lost(request.id());
        }
        listed
    }

    /// Takes note of leases that were extended or lost in this epoch. The answered call was sent at `sent`.
    pub(crate) async fn extended(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        sent: Timestamp,
        leases: impl Iterator<Item = (LeaseId, Ttl, bool)>,
    ) -> Result<()> {
        if self.grace.is_none() {
            return Ok(());
        }
        let mut longest = None;
        for (id, ttl, extended) in leases {
            if extended {
                longest = longest.max(Some(ttl));
                self.process.leases.extended(id, sent, ttl);
            } else {
                self.process.leases.lost(id);
            }
        }
        if let Some(longest) = longest {
            self.ensure_listed(connection, longest).await?;
        }
        if epoch.is_over() { Err(epoch_over()) } else { Ok(()) }
    }

    /// Takes note of a token that the server raised in this epoch. An error if the epoch is over.
    pub(crate) fn raised(&self, epoch: &Epoch, id: LeaseId, token: FencingToken) -> Result<()> {
        if self.grace.is_none() {
            return Ok(());
        }
        self.process.leases.raised(id, token);
        if epoch.is_over() { Err(epoch_over()) } else { Ok(()) }
    }

    /// Removes this process from the server's list. It holds nothing and is about to end, so nobody has to wait for it after a restart.
    pub(crate) async fn leave(&self, connection: &Connection) -> Result<()> {
        self.process.leases.forget_longest();
        self.beat(connection).await
    }
}

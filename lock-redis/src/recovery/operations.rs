//! What operations report to the registration, and when their answers count.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{
    Effect, Extension, FencingToken, LeaseId, Result, Timestamp, Ttl,
    backend::{AcquireRequest, Grant},
};

use super::{
    registration::{Call, Registration, epoch_over},
    trust::Setup,
};
use crate::{
    args::AcquireArgs,
    connection::{Connection, Epoch},
    error::unavailable,
    timing::PUBLISHED_AHEAD,
};

/// How much later than a waiter's last call its lease may begin.
const ON_ITS_WAY: Duration = Duration::from_secs(1);

impl Registration {
    /// Whether [`ensure_usable`](Self::ensure_usable) has nothing to do.
    pub(crate) fn is_usable(&self, epoch: &Epoch) -> bool {
        epoch.is_settled() && !self.unconfirmed.load(Ordering::Relaxed)
    }

    /// Whether the release of a lease for this request may delete its record. Then nothing refuses
    /// a later acquire of its id. Older versions need the record: for its token, or to see that a
    /// key was granted while the server lacked their lease.
    pub(crate) fn may_delete(&self, request: &AcquireRequest, now: Timestamp) -> bool {
        request.has_single_use_id()
            && request.min_hold().is_none()
            && !self.has_retention
            && now.as_nanos() >= self.older_versions_until.load(Ordering::Relaxed)
    }

    /// Called before a grant or an extension is asked for. An error if it would not count, so that
    /// nothing is sent.
    pub(crate) async fn ensure_usable(&self, connection: &Connection) -> Result<()> {
        self.ensure_server_knows_leases(connection).await?;
        if !self.unconfirmed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (no_write, no_lease) = (Timestamp::ORIGIN, Duration::ZERO);
        let confirming = self.ensure_recoverable(connection, no_write, no_lease, &[]).boxed();
        confirming.await.map_err(|error| error.with_effect(Effect::None))
    }

    /// Whether a grant can be pushed to a waiter with this ttl, whose call was sent at `sent`.
    pub(crate) fn lists_waiter(&self, sent: Timestamp, ttl: Ttl) -> bool {
        self.lists(sent + ttl.get() + ON_ITS_WAY) && self.is_trusted(sent)
    }

    /// Brings that about. If it fails, the waiter asks for its lease itself.
    pub(crate) async fn list_waiter(&self, connection: &Connection, sent: Timestamp, ttl: Ttl) {
        let lasts = ttl.get() + ON_ITS_WAY;
        let _noticed_with_the_grant = self.ensure_recoverable(connection, sent, lasts, &[]).await;
    }

    /// Whether the answer to a write counts that was sent at `sent`.
    fn is_trusted(&self, sent: Timestamp) -> bool {
        self.is_trusted_at(sent, self.runtime.now())
    }

    fn is_trusted_at(&self, sent: Timestamp, now: Timestamp) -> bool {
        self.trust.lock().as_mut().is_none_or(|trust| trust.accepted(sent, now))
    }

    /// Whether a lease with this ttl must be in a manifest before its holder relies on it.
    /// Otherwise the manifest follows in a moment.
    fn needs_manifest_first(&self, now: Timestamp, ttl: Duration) -> bool {
        !self.lists(now + ttl) || (self.publishes_manifest && ttl > PUBLISHED_AHEAD)
    }

    /// Whether a holder may rely on a lease with this ttl at once. Its call was sent at `sent`.
    fn is_covered(&self, sent: Timestamp, ttl: Duration) -> bool {
        let now = self.runtime.now();
        !self.needs_manifest_first(now, ttl) && self.is_trusted_at(sent, now)
    }

    /// Brings about that holders may rely on these leases: the server lists this process until they
    /// have ended, has them in its manifest if that can't wait, and is still the primary.
    async fn ensure_recoverable(
        &self,
        connection: &Connection,
        sent: Timestamp,
        ttl: Duration,
        ids: &[LeaseId],
    ) -> Result<()> {
        let began = self.runtime.now();
        let manifest_first = self.needs_manifest_first(began, ttl);
        let to_publish = if self.publishes_manifest { ids } else { &[] };
        let lacks_manifest = || manifest_first && !self.process.leases.are_published(to_publish);
        // A grant is published only once it has a confirmation, which the first round may have to
        // bring.
        for is_last in [false, true] {
            self.to_publish.lock().extend(to_publish);
            let mut memory = self.lock_memory().await?;
            // The call of another operation may have done all that.
            if !self.lists(began + ttl)
                || lacks_manifest()
                || (!self.is_trusted(sent) && memory.last_listed() < began)
            {
                // Again, since a call that failed may have taken them.
                self.to_publish.lock().extend(to_publish);
                self.call_or_reclaim(connection, &mut memory, Call::Grant(ttl)).await?;
            }
            drop(memory);
            if !self.is_trusted(sent) {
                self.ask_majority().await;
            }
            let counts = self.is_trusted(sent);
            self.unconfirmed.store(!counts, Ordering::Relaxed);
            if !counts {
                break;
            } else if is_last || !lacks_manifest() {
                return Ok(());
            }
        }
        let who = match self.majority.setup() {
            Setup::Cluster => "the Cluster's primaries",
            Setup::Sentinels | Setup::Address => "the Sentinels",
        };
        Err(unavailable(format!(
            "this server may have been replaced: not all of its replicas follow it, and no majority \
             of {who} names it as the primary"
        )))
    }

    /// Records a lease that the server granted in this epoch. `is_plain`: by a fast path, so that
    /// its record is known. No caller may receive the lease if this fails.
    pub(crate) fn granted(
        &self,
        epoch: &Epoch,
        args: &Arc<AcquireArgs>,
        grant: &Grant,
        is_plain: bool,
    ) -> Result<()> {
        let may_delete = is_plain && self.may_delete(&args.request, grant.since);
        // A request that was sent in time may have been executed long after the last confirmation.
        let recorded = (self.majority.setup() != Setup::Address).then(|| self.runtime.now());
        match self.process.leases.granted(self.number, epoch, args, grant, may_delete, recorded) {
            true => Ok(()),
            false => Err(epoch_over()),
        }
    }

    /// Whether the caller may have a lease at once that was recorded in this epoch.
    pub(crate) fn may_return(&self, epoch: &Epoch, grant: &Grant) -> bool {
        // In this order: the end of an epoch removes the grants that have not counted by then.
        self.is_covered(grant.since, grant.ttl.get()) && !epoch.is_over()
    }

    /// Brings about that the caller may have it, or else forgets the lease.
    pub(crate) async fn before_return(
        &self,
        connection: &Connection,
        id: LeaseId,
        grant: &Grant,
    ) -> Result<()> {
        let (leases, ttl) = (&self.process.leases, grant.ttl.get());
        let covered = match self.is_covered(grant.since, ttl) {
            true => Ok(()),
            false => self.ensure_recoverable(connection, grant.since, ttl, &[id]).await,
        };
        // The next epoch may have begun while the caller was blocked, and refused the lease.
        let covered =
            covered.and_then(|()| leases.is_held(id).then_some(()).ok_or_else(epoch_over));
        covered.map_err(|error| {
            leases.set_aside(id);
            error.with_effect(Effect::Unknown)
        })
    }

    /// Records a lease that a waiter was granted, by a message from the epoch with this mark.
    /// Returns whether the waiter may have it.
    pub(crate) fn accept_grant(&self, mark: &str, args: &Arc<AcquireArgs>, grant: &Grant) -> bool {
        let epoch = self.epoch();
        if epoch.mark() != mark || self.granted(&epoch, args, grant, false).is_err() {
            return false;
        }
        let covered = self.may_return(&epoch, grant);
        if !covered {
            self.process.leases.set_aside(args.request.id());
        }
        covered
    }

    /// Records leases that were extended or lost in this epoch. The answered call was sent at
    /// `sent`. A lease that the server has missed for a time becomes a lost one.
    pub(crate) async fn extended(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        sent: Timestamp,
        leases: impl Iterator<Item = (LeaseId, Ttl, &mut Extension)>,
    ) -> Result<()> {
        let (mut ids, mut longest) = (Vec::new(), Duration::ZERO);
        for (id, ttl, extension) in leases {
            if *extension == Extension::Lost {
                if epoch.is_over() {
                    // It may have been reclaimed since.
                    return Err(epoch_over());
                }
                self.process.leases.not_extended(id);
            } else if self.process.leases.extended(id, sent, ttl) {
                ids.push(id);
                longest = longest.max(ttl.get());
            } else {
                *extension = Extension::Lost;
            }
        }
        if !ids.is_empty() && !self.is_covered(sent, longest) {
            let covered = self.ensure_recoverable(connection, sent, longest, &ids).boxed().await;
            covered.map_err(|error| error.with_effect(Effect::Unknown))?;
        }
        if epoch.is_over() { Err(epoch_over()) } else { Ok(()) }
    }

    /// Called before a downgrade is sent. A lease that a manifest names as exclusive would count as
    /// over beside a later reader, so the manifest is corrected before there can be one.
    pub(crate) async fn publish_downgrade(
        &self,
        connection: &Connection,
        id: LeaseId,
    ) -> Result<()> {
        if !self.process.leases.may_be_published_as_exclusive(id) {
            return Ok(());
        }
        let noting = async {
            let mut memory = self.lock_memory().await?;
            self.to_publish.lock().push(id);
            self.call_or_reclaim(connection, &mut memory, Call::Grant(Duration::ZERO)).await
        };
        // The downgrade itself was not sent yet.
        noting.boxed().await.map_err(|error| error.with_effect(Effect::None))
    }

    /// Records a token that the server raised in this epoch. An error if the epoch is over.
    pub(crate) fn raised(&self, epoch: &Epoch, id: LeaseId, token: FencingToken) -> Result<()> {
        self.process.votes.store(true, Ordering::Relaxed);
        self.process.leases.raised(id, token, self.runtime.now());
        if epoch.is_over() { Err(epoch_over()) } else { Ok(()) }
    }
}

//! One release. It runs in its caller's future, whose first poll adds it to the connection's queue.
//!
//! It records the release in the lease table, sends it, and interprets the reply. After a retry, a
//! lease that is already gone may have been ended by the first attempt, and then still counts as
//! released.

use std::pin::pin;

use futures::future::{BoxFuture, join};
use leasehold::{__internal::is_unawaited, Effect, LeaseId, LockKey, Release, Result};

use super::core::Core;
use crate::{
    args::{Record, ReleaseArgs, ReleaseKind},
    node::{Response, RetryPolicy},
    recovery::Releasing,
    reply::ReleaseReply,
};

impl Core {
    /// Releases one key of a lease, and returns whether the lease was still held.
    pub(crate) async fn release(
        &self,
        key: &LockKey,
        id: LeaseId,
        kind: ReleaseKind,
        retry_policy: RetryPolicy,
    ) -> Result<Release> {
        if self.sent_ids.is_withdrawn(id) {
            return Ok(Release::NotHeld);
        }

        let retry_policy = if is_unawaited() { RetryPolicy::InBackground } else { retry_policy };
        // Record the release before it is sent, so that no new epoch reclaims the lease as held.
        let Releasing { empties_manifest, deletes, is_tracked } =
            self.process.releasing(id, key, kind);
        // Another process may track this lease, and must be kept from reclaiming it.
        let may_be_foreign = !is_tracked && self.process.tracks_leases();
        let kind = if may_be_foreign && kind == ReleaseKind::Plain {
            ReleaseKind::Untracked
        } else {
            kind
        };
        let record = match deletes.filter(|_| kind == ReleaseKind::Plain) {
            Some(lease) => Record::AsGranted(lease),
            None => Record::Named(self.keyspace.record(key).into()),
        };
        let args = &ReleaseArgs { key: key.clone(), id, kind, record };

        let releasing =
            pin!(self.nodes.call(key, args.record.name(), retry_policy, |link| async move {
                let released = link.queue().release(args.clone()).await?;
                if let Some(left) = released.cut_short {
                    link.register_as_revoked(id, left).await;
                }
                Ok(released)
            }));
        let released = if empties_manifest {
            join(releasing, self.update_manifest(args.record.name())).await.0
        } else {
            releasing.await
        };

        if matches!(&released, Err(error) if error.effect() == Effect::Unknown) {
            self.sent_ids.add_unacknowledged_release(id);
        }
        let Response { value, retried } = released?;
        if matches!(kind, ReleaseKind::Tombstone | ReleaseKind::Abandon) {
            self.sent_ids.released(id);
        }

        // An earlier attempt of this release, which got no response, may have ended the lease.
        let sent_before =
            self.sent_ids.take_unacknowledged_release(id) || retried || value.context.was_reclaimed;
        Ok(match value.reply {
            _ if value.context.was_missed => Release::NotHeld,
            ReleaseReply::Released => Release::Released,
            ReleaseReply::AlreadyReleased if sent_before => Release::Released,
            ReleaseReply::UnknownId { .. } if sent_before && value.context.is_early => {
                Release::Released
            }
            ReleaseReply::AlreadyReleased | ReleaseReply::UnknownId { .. } | ReleaseReply::Lost => {
                Release::NotHeld
            }
        })
    }

    /// Publishes this process's manifest on the server that owns `record`.
    pub(super) fn update_manifest(&self, record: &str) -> BoxFuture<'_, ()> {
        let node = self.nodes.owner_of(record);
        Box::pin(self.runtime.run(async move {
            if let Some(node) = node {
                node.update_manifest().await;
            }
        }))
    }
}

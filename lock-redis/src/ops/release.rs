//! Releases a lease: records the release for recovery, sends it, and interprets the reply. If no
//! other lease remains in this process's manifest, it also publishes the empty manifest.
//!
//! This runs in its caller's future, whose first poll adds the release to the connection's send
//! queue.

use std::pin::pin;

use futures::future::{BoxFuture, join};
use leasehold::{__internal::is_unawaited, Effect, LeaseId, LockKey, Release, Result};

use super::core::Core;
use crate::{
    args::{Record, ReleaseArgs, ReleaseKind},
    node::{Link, Response, RetryPolicy},
    recovery::{ReleaseContext, ReleasePlan},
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
        // No server has seen this id, so there is nothing to release.
        if self.uncertain_ids.is_withdrawn(id) {
            return Ok(Release::NotHeld);
        }

        // The release of a dropped guard has no caller that waits for it.
        let retry_policy = if is_unawaited() { RetryPolicy::InBackground } else { retry_policy };

        // Record the release before it is sent, so that no new epoch reclaims the lease as held.
        let plan = self.process.begin_release(id, key, kind);
        let empties_manifest = plan.empties_manifest;
        let args = &self.release_args(key, id, kind, plan);

        let attempt = |link: Link| async move {
            let released = link.queue().release(args.clone()).await?;
            // `cut_short` is set only if this call has ended another process's lease. That process
            // must not reclaim it.
            if let Some(remaining) = released.cut_short {
                link.register_as_revoked(id, remaining).await;
            }
            Ok(released)
        };
        let sending = pin!(self.nodes.call(key, args.record.name(), retry_policy, attempt));
        // The process may exit after its last listed lease, so the manifest is updated right away.
        let result = if empties_manifest {
            let (result, ()) = join(sending, self.update_manifest(args.record.name())).await;
            result
        } else {
            sending.await
        };

        if matches!(&result, Err(error) if error.effect() == Effect::Unknown) {
            self.uncertain_ids.record_unanswered_release(id);
        }
        let Response { value, had_unanswered_attempt } = result?;
        // Only these kinds are used for an id whose acquire may have had no response.
        if matches!(args.kind, ReleaseKind::Tombstone | ReleaseKind::Abandon) {
            self.uncertain_ids.shorten_unanswered_acquire(id);
        }

        // The server may have seen this release before: from an earlier call, from an earlier
        // attempt of this call, or from recovery after a restart.
        let had_unanswered_release = self.uncertain_ids.take_unanswered_release(id);
        let sent_before =
            had_unanswered_release || had_unanswered_attempt || value.context.was_reclaimed;
        Ok(interpret(value.reply, value.context, sent_before))
    }

    /// Builds the arguments of a release from what recovery knows about the lease.
    fn release_args(
        &self,
        key: &LockKey,
        id: LeaseId,
        kind: ReleaseKind,
        plan: ReleasePlan,
    ) -> ReleaseArgs {
        // If this process records all its leases but not this one, the lease may be another's.
        let may_be_foreign = !plan.is_tracked && self.process.unknown_ids_are_foreign();
        let kind = match kind {
            ReleaseKind::Plain if may_be_foreign => ReleaseKind::Untracked,
            kind => kind,
        };

        // Only an ordinary release may delete the record. The others leave a tombstone.
        let record = match plan.deletes {
            Some(grant) if kind == ReleaseKind::Plain => Record::AsGranted(grant),
            _ => Record::Named(self.keyspace.record(key).into()),
        };
        ReleaseArgs { key: key.clone(), id, kind, record }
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

/// Decides whether the lease was held until its release.
///
/// `sent_before` says that an earlier attempt may have reached the server. If the lease is already
/// gone, that attempt may have ended it, which still counts as released.
fn interpret(reply: ReleaseReply, context: ReleaseContext, sent_before: bool) -> Release {
    // The lease was not reclaimed in time after a data loss. It is lost whatever the reply says.
    if context.was_missed {
        return Release::NotHeld;
    }

    match reply {
        ReleaseReply::Released => Release::Released,
        ReleaseReply::AlreadyReleased if sent_before => Release::Released,
        // The lease is gone before its expiry, which only a release can cause.
        ReleaseReply::UnknownId { .. } if sent_before && context.proves_earlier_release => {
            Release::Released
        }
        ReleaseReply::AlreadyReleased | ReleaseReply::UnknownId { .. } | ReleaseReply::Lost => {
            Release::NotHeld
        }
    }
}

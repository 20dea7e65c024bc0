//! Records releases in the lease table. A server that has lost a release would keep its key locked,
//! so releases are reclaimed too.
//!
//! [`Leases::begin_release`] runs before a release is sent, and [`Leases::finish_release`] with its
//! response. The keys of a lease are released one by one. The lease leaves the table when all these
//! releases are acknowledged and its minimum hold is over.

use std::{collections::hash_map::Entry, sync::Arc, time::Duration};

use leasehold::{LeaseId, LockKey, Timestamp};

use super::{
    key_set::KeySet,
    lease::{Lease, LeaseState, Loss, Release, Storage},
    table::Leases,
};
use crate::{
    args::{AsGranted, micros},
    recovery::ServerTime,
    reply::ReleaseReply,
};

/// The decisions about a release that are made before it is sent.
#[derive(Debug, Default)]
pub(crate) struct ReleasePlan {
    /// Whether to update the manifest with the release, because this was its last lease and the
    /// process may exit next.
    pub(crate) empties_manifest: bool,
    /// Set if the release may simply delete the lock's record, which is still as it was granted.
    pub(crate) deletes: Option<AsGranted>,
    /// Whether the table has the lease.
    pub(crate) is_tracked: bool,
}

/// Local knowledge that is needed to interpret the response to a release.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReleaseContext {
    /// Whether the release may have taken effect by being reclaimed.
    pub(crate) was_reclaimed: bool,
    /// Whether the server lacked the lease for a while, so that it counts as lost.
    pub(crate) was_missed: bool,
    /// Whether an earlier try of this release must have succeeded: this is the first response, the
    /// lease was gone before its expiry, and the server can't have lost it.
    pub(crate) proves_earlier_release: bool,
}

impl Leases {
    /// Records the release of one key before it is sent or retried.
    pub(crate) fn begin_release(
        &mut self,
        id: LeaseId,
        key: &LockKey,
        now: Timestamp,
    ) -> ReleasePlan {
        self.must_wake_timers = true;
        let Some(lease) = self.all.get_mut(&id) else { return ReleasePlan::default() };
        let shard = lease.shard;
        let released_keys = lease.key_set_of(key);
        let leaves_manifest = lease.is_held() && lease.coverage.is_listed;
        // On a retry, the key is no longer among the held ones.
        if lease.keys.overlaps(released_keys) {
            lease.mark_as_releasing(released_keys, now);
            lease.may_delete &= lease.can_do_without_record(now);
        }

        let holds_no_key = matches!(lease.state, LeaseState::Releasing(_));
        let is_own_key = !released_keys.is_empty();
        let may_delete = is_own_key && lease.may_delete && holds_no_key;
        let deletes =
            may_delete.then(|| AsGranted { args: Arc::clone(&lease.args), token: lease.token });

        if leaves_manifest {
            self.stale_manifests.mark(shard);
        }

        let is_in_same_manifest = |other: &Lease| other.shard == shard && other.coverage.is_listed;
        let empties_manifest = leaves_manifest && !self.all_held().any(is_in_same_manifest);
        ReleasePlan { empties_manifest, deletes, is_tracked: true }
    }

    /// Records that the release of one key was acknowledged. `now` is lazy, since few responses
    /// need it.
    pub(crate) fn finish_release(
        &mut self,
        id: LeaseId,
        key: &LockKey,
        reply: ReleaseReply,
        now: impl Fn() -> Timestamp,
    ) -> ReleaseContext {
        let Entry::Occupied(mut row) = self.all.entry(id) else { return ReleaseContext::default() };
        let lease = row.get_mut();
        let released_keys = lease.key_set_of(key);
        let is_gone_before_expiry = match reply {
            ReleaseReply::UnknownId { at } => lease.would_last(now(), at),
            _ => false,
        };
        let Some(release) = lease.state.release_mut() else { return ReleaseContext::default() };

        // A retry can acknowledge the same key again.
        let is_first_response = release.pending.overlaps(released_keys);
        let context = ReleaseContext {
            was_reclaimed: is_first_response && release.may_have_applied_by_reclaim,
            was_missed: lease.loss == Some(Loss::Missed),
            proves_earlier_release: is_first_response
                && is_gone_before_expiry
                && !release.lease_may_be_lost,
        };

        release.pending = release.pending.without(released_keys);
        let was_last_pending = is_first_response && release.pending.is_empty();
        if !was_last_pending {
            return context;
        }

        let keys = release.keys;
        let min_hold = lease.min_hold();
        self.recent_releases.push(lease, keys, min_hold);

        // A minimum hold stays in the table, since it must be reclaimed too. The first test only
        // avoids reading the clock.
        if !min_hold.is_zero() && lease.min_hold_ends(now()).is_some() {
            return context;
        }
        if lease.is_held() {
            // The lease's other keys are still held.
            lease.state = LeaseState::Held;
        } else {
            row.remove();
        }
        context
    }

    /// Ends a lease that no caller has received, with its minimum hold.
    pub(crate) fn abandon(&mut self, id: LeaseId) {
        if let Some(lease) = self.remove_unless_set_aside(id) {
            let released = lease.state.release().map_or(KeySet::EMPTY, |release| release.keys);
            self.recent_releases.push(&lease, lease.keys.union(released), Duration::ZERO);
        }
    }
}

impl Lease {
    /// Treats the held keys of an expired lease as released, so that their minimum hold is
    /// reclaimed.
    pub(super) fn keep_only_min_hold(&mut self) {
        let keys = self.keys;
        self.mark_as_releasing(keys, self.until);
        self.may_delete = false;
        if let Some(release) = self.state.release_mut() {
            release.pending = release.pending.without(keys);
            release.is_known_to_epoch = self.storage == Storage::Stored;
        }
    }

    /// Moves these keys from the held ones to those that are being released.
    fn mark_as_releasing(&mut self, keys: KeySet, now: Timestamp) {
        let mut release = self.state.release().copied().unwrap_or(Release {
            keys: KeySet::EMPTY,
            pending: KeySet::EMPTY,
            began: now,
            began_on_shard: self.shard,
            is_known_to_epoch: false,
            may_have_applied_by_reclaim: false,
            lease_may_be_lost: false,
        });

        release.keys = release.keys.union(keys);
        release.pending = release.pending.union(keys);
        release.began = now;

        self.keys = self.keys.without(keys);
        self.state = if self.keys.is_empty() {
            LeaseState::Releasing(release)
        } else {
            LeaseState::PartlyReleased(release)
        };
    }

    /// Whether nothing needs the record on the server to remember a release that begins `now`.
    fn can_do_without_record(&self, now: Timestamp) -> bool {
        // If the response is lost, the retry finds no record. That proves success only before the
        // lease's expiry, so enough time must be left.
        let has_time_to_retry = now + self.ttl / 2 < self.until;
        // Other processes could reclaim a lease from its manifest, unless the record forbids that.
        has_time_to_retry && !self.coverage.is_listed
    }

    /// Whether the lease would still be live without its release, both at the local time `now` and
    /// at the server's time `at`. The token comes from the server's clock, so it dates the grant.
    fn would_last(&self, now: Timestamp, at: ServerTime) -> bool {
        let age = at.saturating_sub(self.token.get());
        now < self.until && age < micros(self.until.since(self.since))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::lease::tests::lease, *};

    #[test]
    fn multi_key_lease_is_held_until_all_keys_are_released() {
        let mut leases = Leases::default();
        let both = lease(&["a", "b"], 1);
        let now = Timestamp::ORIGIN;
        let id = both.args.request.id();
        let keys = both.args.request.keys().to_vec();
        leases.record_grant(both);

        for (key, stays_held) in keys.iter().zip([true, false]) {
            leases.begin_release(id, key, now);
            assert!(leases.has_any(0, now) && leases.are_consistent());
            assert_eq!(leases.held(id).is_some(), stays_held);

            leases.finish_release(id, key, ReleaseReply::Released, || now);
            assert!(leases.are_consistent());
            assert_eq!(leases.has_any(0, now), stays_held);
        }

        assert_eq!(leases.recent_releases.claims(0, now).len(), 2);
    }
}

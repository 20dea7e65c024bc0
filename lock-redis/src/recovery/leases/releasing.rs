//! Records releases in the lease table. A server that has lost a release would keep its key locked,
//! so releases are reclaimed too.
//!
//! `releasing` runs before a release is sent, and `released` with its response. The keys of a lease
//! are released one by one, and [`Keys`] is a bit set of them. A lease leaves the table when all
//! are acknowledged and its minimum hold is over.

use std::{collections::hash_map::Entry, sync::Arc, time::Duration};

use leasehold::{LeaseId, LockKey, Timestamp};

use super::{
    lease::{Keys, Lease, LeaseState, Loss, Release, Storage},
    table::Leases,
};
use crate::{
    args::{AsGranted, micros},
    reply::ReleaseReply,
};

/// The decisions about a release that are made before it is sent.
#[derive(Debug, Default)]
pub(crate) struct Releasing {
    /// Whether to update the manifest with the release, because this was its last lease and the
    /// process may exit next.
    pub(crate) empties_manifest: bool,
    /// The data needed to delete the record, if that is allowed.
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
    /// Whether the lease was gone before its expiry, which only a release can cause.
    pub(crate) is_early: bool,
}

impl Leases {
    /// Records the release of one key before it is sent or retried.
    pub(crate) fn releasing(&mut self, id: LeaseId, key: &LockKey, now: Timestamp) -> Releasing {
        self.has_changed = true;
        let Some(lease) = self.all.get_mut(&id) else { return Releasing::default() };
        let shard = lease.shard;
        let key = lease.bit(key);
        let is_published = lease.is_held() && lease.coverage.sent;
        if lease.keys & key != 0 {
            lease.begin_release(key, now);
        }

        let may_delete =
            key != 0 && lease.may_delete && matches!(lease.state, LeaseState::Releasing(_));
        let deletes =
            may_delete.then(|| AsGranted { args: Arc::clone(&lease.args), token: lease.token });

        if is_published {
            self.outdated.insert(shard);
        }

        let empties_manifest = is_published
            && !self.all_held().any(|lease| lease.shard == shard && lease.coverage.sent);
        Releasing { empties_manifest, deletes, is_tracked: true }
    }

    /// Records that the release of one key was acknowledged. `now` is lazy, since few responses
    /// need it.
    pub(crate) fn released(
        &mut self,
        id: LeaseId,
        key: &LockKey,
        reply: ReleaseReply,
        now: impl Fn() -> Timestamp,
    ) -> ReleaseContext {
        let Entry::Occupied(mut row) = self.all.entry(id) else { return ReleaseContext::default() };
        let lease = row.get_mut();
        let key = lease.bit(key);
        let is_early =
            matches!(reply, ReleaseReply::UnknownId { at } if lease.would_last(now(), at));
        let Some(release) = lease.state.release_mut() else { return ReleaseContext::default() };

        let is_first_response = release.pending & key != 0;
        let context = ReleaseContext {
            was_reclaimed: is_first_response && release.was_reclaimed,
            was_missed: lease.loss == Some(Loss::Missed),
            is_early: is_first_response && is_early && !release.may_be_lost,
        };

        release.pending &= !key;
        if is_first_response && release.pending == 0 {
            let keys = release.keys;
            let hold = lease.hold();
            self.recent_releases.push(lease, keys, hold);
            if !hold.is_zero() && lease.hold_ends(now()).is_some() {
                return context;
            }
            match lease.is_held() {
                true => lease.state = LeaseState::Held,
                false => drop(row.remove()),
            }
        }
        context
    }

    /// Ends a lease that no caller has received, with its minimum hold.
    pub(crate) fn abandoned(&mut self, id: LeaseId) {
        if let Some(lease) = self.remove(id) {
            let released = lease.state.release().map_or(0, |release| release.keys);
            self.recent_releases.push(&lease, lease.keys | released, Duration::ZERO);
        }
    }
}

impl Lease {
    /// Treats the held keys of an expired lease as released, so that their minimum hold is
    /// reclaimed.
    pub(super) fn keep_only_hold(&mut self) {
        let keys = self.keys;
        self.begin_release(keys, self.until);
        if let Some(release) = self.state.release_mut() {
            release.pending &= !keys;
            release.is_stored = self.storage == Storage::Stored;
        }
    }

    /// Moves a key from the held keys to those that are being released.
    fn begin_release(&mut self, key: Keys, now: Timestamp) {
        let mut release = self.state.release().copied().unwrap_or(Release {
            keys: 0,
            pending: 0,
            began: now,
            began_on_shard: self.shard,
            is_stored: false,
            was_reclaimed: false,
            may_be_lost: false,
        });

        release.keys |= key;
        release.pending |= key;
        release.began = now;

        self.keys &= !key;
        self.state = match self.keys {
            0 => LeaseState::Releasing(release),
            _ => LeaseState::PartlyReleased(release),
        };

        // The record of a published lease must remember its release, or other processes could
        // reclaim it. A retry that finds no record can report success only until the expiry.
        self.may_delete &= !self.coverage.sent && now + self.ttl / 2 < self.until;
    }

    /// Whether the lease would still be live without its release, both at the local time `now` and
    /// at the server's time `at`. The token serves as the server's time of the grant.
    fn would_last(&self, now: Timestamp, at: u64) -> bool {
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
        leases.granted(both);

        for (key, stays_held) in keys.iter().zip([true, false]) {
            leases.releasing(id, key, now);
            assert!(leases.has_any(0, now) && leases.are_consistent());
            assert_eq!(leases.held(id).is_some(), stays_held);

            leases.released(id, key, ReleaseReply::Released, || now);
            assert!(leases.are_consistent());
            assert_eq!(leases.has_any(0, now), stays_held);
        }

        assert_eq!(leases.recent_releases.claims(0, now).len(), 2);
    }
}

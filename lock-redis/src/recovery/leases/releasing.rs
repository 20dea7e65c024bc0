//! What a release changes in the table. A server that has lost a release would keep its key taken,
//! so releases are reclaimed too.

use std::{collections::hash_map::Entry, sync::Arc, time::Duration};

use leasehold::{LeaseId, LockKey, Timestamp};

use super::{
    lease::{Keys, Lease, LeaseState, Loss, Release},
    table::Leases,
};
use crate::{
    args::{AsGranted, micros},
    reply::ReleaseReply,
};

/// What a release must know before it is sent.
#[derive(Debug, Default)]
pub(crate) struct Releasing {
    /// Whether the manifest should be written with it: this was its last lease, and the process may
    /// end next.
    pub(crate) empties_manifest: bool,
    /// What it needs to delete the record, if it may.
    pub(crate) deletes: Option<AsGranted>,
}

/// What the response to a release does not show.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ending {
    /// Whether the release may have taken effect by being reclaimed.
    pub(crate) was_reclaimed: bool,
    /// Whether the server has missed the lease for a time, so that it counts as lost.
    pub(crate) was_missed: bool,
    /// Whether the server has forgotten the lease before its end. Only a release does that.
    pub(crate) is_early: bool,
}

impl Leases {
    /// Called before the release of one key is sent, also if an earlier copy had no response.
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
        Releasing { empties_manifest, deletes }
    }

    /// Called when the release of one key is acknowledged. Few responses need the time `now`.
    pub(crate) fn released(
        &mut self,
        id: LeaseId,
        key: &LockKey,
        reply: ReleaseReply,
        now: impl Fn() -> Timestamp,
    ) -> Ending {
        let Entry::Occupied(mut row) = self.all.entry(id) else { return Ending::default() };
        let lease = row.get_mut();
        let key = lease.bit(key);
        let is_early =
            matches!(reply, ReleaseReply::UnknownId { at } if lease.would_last(now(), at));
        let Some(release) = lease.state.release_mut() else { return Ending::default() };

        let is_first_answer = release.unanswered & key != 0;
        let ending = Ending {
            was_reclaimed: is_first_answer && release.was_reclaimed,
            was_missed: lease.loss == Some(Loss::Missed),
            is_early: is_first_answer && is_early && !release.may_be_lost,
        };

        release.unanswered &= !key;
        if is_first_answer && release.unanswered == 0 {
            let keys = release.keys;
            let hold = lease.hold();
            self.recent_releases.push(lease, keys, hold);
            if !hold.is_zero() && lease.hold_ends(now()).is_some() {
                return ending;
            }
            match lease.is_held() {
                true => lease.state = LeaseState::Held,
                false => drop(row.remove()),
            }
        }
        ending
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
    /// Moves a key from the held keys to those that are being released.
    fn begin_release(&mut self, key: Keys, now: Timestamp) {
        let mut release = self.state.release().copied().unwrap_or(Release {
            keys: 0,
            unanswered: 0,
            began: now,
            began_at: self.shard,
            is_stored: false,
            was_reclaimed: false,
            may_be_lost: false,
        });

        release.keys |= key;
        release.unanswered |= key;
        release.began = now;

        self.keys &= !key;
        self.state = match self.keys {
            0 => LeaseState::Releasing(release),
            _ => LeaseState::PartlyReleased(release),
        };

        // Others could reclaim a published lease after its release, if nothing remembered that.
        self.may_delete &= !self.coverage.sent && now < self.until;
    }

    /// Whether it would last without its release, both by our clock and `at` this time of the
    /// server's. The token is taken as the time of the grant there.
    fn would_last(&self, now: Timestamp, at: u64) -> bool {
        let age = at.saturating_sub(self.token.get());
        now < self.until && age < micros(self.until.since(self.since))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::lease::tests::lease, *};

    #[test]
    fn a_lease_of_two_keys_is_held_until_both_are_released() {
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

//! The releases of this process. A server that has lost one would keep its key taken.

use std::collections::HashMap;

use foldhash::fast::FixedState;
use leasehold::{LeaseId, LockKey, Timestamp};

use super::{answered_releases::Answered, held::OwnLease};
use crate::{
    args::{AsGranted, micros},
    reply::Freed,
};

/// What a release must know before it is sent.
#[derive(Debug)]
pub(crate) struct Releasing {
    /// Whether the manifest should be written with it: this was its last lease, and the process may
    /// end next.
    pub(crate) empties_manifest: bool,
    pub(crate) deletes: Option<AsGranted>,
}

/// What the answer to a release does not show.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ending {
    /// Whether the release may have taken effect by being reclaimed.
    pub(crate) was_reclaimed: bool,
    /// Whether the server has missed the lease for a time, so that it counts as lost.
    pub(crate) was_missed: bool,
    /// Whether the server has forgotten the lease before its end. Only a release does that.
    pub(crate) is_early: bool,
}

#[derive(Debug, Default)]
pub(super) struct Releases {
    /// Those that have no answer yet, or whose minimum hold goes on.
    pub(super) open: HashMap<LeaseId, Open, FixedState>,
    pub(super) answered: Answered,
}

#[derive(Debug)]
pub(super) struct Open {
    pub(super) lease: OwnLease,
    /// Its end without the release. That of `lease` includes the minimum hold.
    until: Timestamp,
    /// The keys without an answer, as in [`OwnLease::keys`].
    unanswered: u64,
    /// When its holder began to release the last of them.
    began: Timestamp,
    /// Whether the release may have taken effect by being reclaimed.
    pub(super) reclaimed: bool,
    /// The server that had the lease when its release began.
    pub(super) began_at: usize,
    /// Whether that server may have lost the lease while it was used, and has not answered its
    /// reclaiming. Then a lease that is gone need not have been released.
    pub(super) may_be_lost: bool,
}

impl Open {
    /// Whether it would last without the release, both by our clock and `at` this time of the
    /// server's. The token is taken as the time of the grant there.
    fn would_last(&self, now: Timestamp, at: u64) -> bool {
        let age = at.saturating_sub(self.lease.token.get());
        now < self.until && age < micros(self.until.since(self.lease.since))
    }

    pub(super) const fn is_unanswered(&self) -> bool {
        self.unanswered != 0
    }

    /// Whether its holder has relied on it after this instant, and still waits for an answer.
    pub(super) fn was_used_after(&self, instant: Timestamp) -> bool {
        self.is_unanswered() && self.began >= instant
    }
}

impl Releases {
    /// Called before the release of these keys is sent.
    pub(super) fn begin(&mut self, id: LeaseId, mut lease: OwnLease, began: Timestamp) {
        let (keys, until, began_at) = (lease.keys, lease.until, lease.node);
        (lease.until, lease.on_server) = (until.max(lease.since + lease.hold), false);
        let open = self.open.entry(id).or_insert(Open {
            lease,
            until,
            unanswered: 0,
            began,
            reclaimed: false,
            began_at,
            may_be_lost: false,
        });
        open.lease.keys |= keys;
        open.unanswered |= keys;
        open.began = began;
    }

    /// Called when the release of one key is answered.
    pub(super) fn end(
        &mut self,
        id: LeaseId,
        key: &LockKey,
        freed: Freed,
        now: impl Fn() -> Timestamp,
    ) -> Ending {
        let Some(mut open) = self.open.remove(&id) else { return Ending::default() };
        let bit = open.lease.bit(key) & open.unanswered;
        let ending = Ending {
            was_reclaimed: open.reclaimed && bit != 0,
            was_missed: open.lease.was_missed,
            is_early: bit != 0
                && !open.may_be_lost
                && matches!(freed, Freed::Unknown { at } if open.would_last(now(), at)),
        };
        open.unanswered &= !bit;
        if bit == 0 || open.unanswered != 0 {
            self.open.insert(id, open);
        } else if !open.lease.hold.is_zero()
            && let Some(end) = open.lease.hold_ends(now())
        {
            self.answered.push(&open.lease);
            open.lease.until = end;
            self.open.insert(id, open);
        } else {
            self.answered.push(&open.lease);
        }
        ending
    }

    /// Forgets the releases of the leases that this server has first granted after `counted`.
    pub(super) fn forget(&mut self, at: usize, counted: Timestamp) {
        self.open.retain(|_, open| !open.lease.began_after(at, counted));
        self.answered.forget(at, counted);
    }

    /// Forgets the open releases of leases that have ended, and all others once none matters.
    pub(super) fn expire(&mut self, now: Timestamp) {
        self.open.retain(|_, open| open.lease.until > now);
        self.answered.expire(now);
    }
}

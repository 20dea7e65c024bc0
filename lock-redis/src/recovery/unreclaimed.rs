//! Which of this process's leases a server must learn of, because it may have lost them or has got
//! their slots.

use std::collections::{BTreeMap, BTreeSet};

use leasehold::{LeaseId, Timestamp};

use super::{
    held::OwnLease,
    leases::{Leases, revise},
    manifest::{Claim, State},
};
use crate::connection::Epoch;

/// One lease on one key, with its state.
pub(super) struct Reclaimed {
    pub(super) id: LeaseId,
    pub(super) claim: Claim,
    pub(super) state: State,
    pub(super) until: Timestamp,
}

impl Leases {
    /// Ends an epoch of this server. Its answers no longer count, and in the next epoch the server
    /// knows none of the leases yet.
    ///
    /// Grants that came after `counted` are forgotten, with their releases. No caller has received
    /// them, and their tokens would end leases that the next primary has extended.
    pub(super) fn leave(&self, at: usize, epoch: &Epoch, counted: Option<Timestamp>) {
        let mut table = self.table.lock();
        epoch.end();
        if let Some(counted) = counted {
            table.forget(at, counted);
        }
        table.unaware.insert(at);
        table.all().filter(|held| held.node == at).for_each(|held| held.on_server = false);
    }

    /// Called when keys have moved to other servers. `at` says which server has a record now.
    /// Returns the servers that must learn of a lease.
    ///
    /// A grant that came after `counted` of its server stays there, with its release. It moves with
    /// a later call if it gets a confirmation, and else is forgotten when that epoch is left.
    pub(super) fn move_to(
        &self,
        at: impl Fn(&str) -> Option<usize>,
        counted: &BTreeMap<usize, Timestamp>,
        now: Timestamp,
    ) -> BTreeSet<usize> {
        let mut table = self.change();
        let moved = table.all().filter_map(|held| {
            let next = at(held.args.record()).filter(|next| *next != held.node)?;
            if held.began_after(held.node, counted.get(&held.node).copied().unwrap_or_default()) {
                return None;
            }
            (held.node, held.on_server, held.recorded) = (next, false, None);
            held.has_moved = true;
            revise(held, now);
            Some(next)
        });
        let moved: BTreeSet<_> = moved.collect();
        table.unaware.extend(&moved);
        moved
    }

    /// Whether this server must still learn of a lease. A released one does not count, since its
    /// release is sent anyway.
    pub(super) fn has_news(&self, at: usize) -> bool {
        let mut table = self.table.lock();
        let has_news = table.unaware.contains(&at)
            && table.held.values().any(|held| held.node == at && !held.on_server);
        if !has_news {
            table.unaware.remove(&at);
        }
        has_news
    }

    /// The leases that this server must learn of in its current epoch. `new`: the epoch is new, so
    /// it knows neither minimum holds nor releases without an answer. `lost_at`: since when it may
    /// have granted their keys to others, if at all.
    pub(super) fn reclaimed(
        &self,
        at: usize,
        now: Timestamp,
        new: bool,
        lost_at: Option<Timestamp>,
    ) -> Vec<Reclaimed> {
        let (table, mut all) = (&mut *self.table.lock(), Vec::new());
        let is_unknown = |held: &OwnLease| held.is_live(at, now) && !held.on_server;
        let mut add = |id, held: &OwnLease, state, until| {
            all.extend(held.claims(now, until).map(|claim| Reclaimed { id, claim, state, until }));
        };
        for (id, held) in table.held.iter().filter(|(_, held)| is_unknown(held)) {
            add(*id, held, if held.has_moved { State::Moved } else { State::Held }, held.until);
        }
        for (id, open) in table.releases.open.iter_mut().filter(|_| new) {
            let was_used = lost_at.is_some_and(|instant| open.was_used_after(instant));
            let is_reclaimed = is_unknown(&open.lease);
            // No answer comes from this server if the slot has moved, be that known or not.
            let has_moved = open.began_at == at && open.lease.node != at;
            open.may_be_lost |= was_used && (is_reclaimed || has_moved);
            if !is_reclaimed {
                continue;
            }
            open.reclaimed = true;
            match open.lease.hold_ends(now) {
                Some(end) => add(*id, &open.lease, State::OnHold { was_used }, end),
                None => add(*id, &open.lease, State::Releasing { was_used }, now),
            }
        }
        all
    }

    /// Records leases that were reclaimed in this epoch of a server, unless they have moved on. If
    /// an attempt to reclaim very many leases is cut off, the next attempt leaves these out.
    pub(super) fn are_there(&self, at: usize, epoch: &Epoch, reclaimed: &[Reclaimed]) {
        let mut table = self.table.lock();
        if !epoch.is_over() {
            for lease in reclaimed {
                let held = match lease.state {
                    State::Held | State::Moved => table.held.get_mut(&lease.id),
                    _ => table.releases.open.get_mut(&lease.id).map(|open| {
                        open.may_be_lost = false;
                        &mut open.lease
                    }),
                };
                if let Some(held) = held.filter(|held| held.node == at) {
                    (held.on_server, held.has_moved) = (true, false);
                }
            }
        }
    }

    /// Marks a lease whose key may have been granted to another. False if its holder has the
    /// answer to its release.
    pub(super) fn missed(&self, id: LeaseId) -> bool {
        let table = &mut *self.table.lock();
        let leaving = table.releases.open.get_mut(&id).map(|open| &mut open.lease);
        // A lease of several keys is in both while they are released one by one.
        let mut is_known = false;
        for lease in table.held.get_mut(&id).into_iter().chain(leaving) {
            (lease.was_missed, is_known) = (true, true);
        }
        is_known
    }

    /// The answered releases that this server may have lost.
    pub(super) fn releases(&self, at: usize, now: Timestamp) -> Vec<Claim> {
        self.table.lock().releases.answered.claims(at, now)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::held::tests::lease, *};

    #[test]
    fn the_answer_of_a_server_that_a_lease_has_left_does_not_count_for_the_next() {
        let (leases, lease, now) = (Leases::default(), lease(&["k"], 1), Timestamp::ORIGIN);
        leases.table.lock().held.insert(lease.args.request.id(), lease);
        let reclaimed = leases.reclaimed(0, now, false, None);
        assert_eq!(reclaimed.len(), 1);
        leases.move_to(|_| Some(1), &BTreeMap::new(), now);
        leases.are_there(0, &Epoch::untracked(), &reclaimed);
        assert!(leases.has_news(1));
        leases.are_there(1, &Epoch::untracked(), &leases.reclaimed(1, now, false, None));
        assert!(!leases.has_news(1));
    }
}

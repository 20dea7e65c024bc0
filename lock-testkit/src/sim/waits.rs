//! Who waits for which key, and cycles of such waits.

use leasehold::{LeaseId, Mode, Timestamp};

use super::{
    ledger::{Asked, Owner, Phase},
    outcome::Finding,
    world::State,
};

/// One link of a [deadlock](Finding::Deadlock).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Wait {
    /// The number of the client, from 1.
    pub client: u32,
    /// The key that it holds, and for which the link before waits.
    pub holds: String,
    /// The key for which it waits.
    pub wants: String,
}

impl State {
    /// Records the answer to a request for a lease.
    pub(super) fn wait_ends(&mut self, id: LeaseId, granted: bool, now: Timestamp) {
        self.look_for_deadlock(id, granted, now);
        if let Some(asked) = self.waits.asked.get_mut(&id) {
            asked.phase = if granted { Phase::Holding } else { Phase::Refused };
        }
    }

    /// Records that a client releases a lease, or gives up its wait.
    pub(super) fn forget_wait(&mut self, id: LeaseId, now: Timestamp) {
        self.look_for_deadlock(id, false, now);
        self.waits.asked.remove(&id);
    }

    /// Called when the clients have not finished in time.
    pub(super) fn look_for_deadlocks(&mut self, now: Timestamp) {
        for id in self.waits.asked.keys().copied().collect::<Vec<_>>() {
            self.look_for_deadlock(id, false, now);
        }
    }

    /// Reports a deadlock if this wait is in a cycle as it ends. No holder in the cycle has then
    /// released its lease, so only a timeout or the end of a lease can have ended the wait.
    fn look_for_deadlock(&mut self, id: LeaseId, granted: bool, now: Timestamp) {
        let Some(least) = self.waits.least else { return };
        let Some(wait) = self.waits.asked.get(&id) else { return };
        // A permit may be granted because a holder outside the cycle made room.
        if granted && !wait.request.mode().is_exclusive() {
            return;
        }
        let mut cycle = Vec::new();
        let lasts = |wait: &Asked| wait.phase == Phase::Waiting && now.since(wait.since) >= least;
        if lasts(wait) && self.leads_back(wait, wait.owner, &lasts, &mut cycle) {
            let holds = cycle.iter().cycle().skip(cycle.len() - 1);
            let link = |((owner, wants), (_, holds)): (&(Owner, String), &(Owner, String))| Wait {
                client: owner.client,
                holds: holds.clone(),
                wants: wants.clone(),
            };
            let cycle = cycle.iter().zip(holds).map(link).collect();
            self.findings.insert(0, Finding::Deadlock { cycle, at_ns: now.as_nanos() });
            self.waits.least = None;
        }
    }

    /// Whether `wait` is behind a lease of `first`, perhaps through more waits. `path` has the
    /// owners on the way, each with the key for which it waits.
    fn leads_back(
        &self,
        wait: &Asked,
        first: Owner,
        lasts: &dyn Fn(&Asked) -> bool,
        path: &mut Vec<(Owner, String)>,
    ) -> bool {
        if path.iter().any(|(owner, _)| *owner == wait.owner) {
            return false;
        }
        let both_read =
            |held: &Asked| [held, wait].iter().all(|it| it.request.mode() == Mode::READ);
        let blocks = |held: &&Asked| {
            held.phase == Phase::Holding
                && !both_read(held)
                && self.tenures.lasts_beyond(held.request.id(), wait.since)
        };
        for held in self.waits.asked.values().filter(blocks) {
            let shared = wait.request.keys().iter().find(|key| held.request.keys().contains(key));
            let Some(key) = shared else { continue };
            path.push((wait.owner, key.to_string()));
            let mut next =
                self.waits.asked.values().filter(|it| it.owner == held.owner && lasts(it));
            if held.owner == first || next.any(|next| self.leads_back(next, first, lasts, path)) {
                return true;
            }
            path.pop();
        }
        false
    }
}

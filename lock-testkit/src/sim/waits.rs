//! Who waits for which key, and cycles of such waits.

use std::fmt;

use leasehold::{LeaseId, LockKey, Mode, Timestamp};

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
    /// The key for which the link before waits. The client holds it, or is ahead in its queue.
    pub holds: String,
    /// The key for which it waits.
    pub wants: String,
    obstacle: Obstacle,
}

/// How a client keeps the link before it waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    Lease,
    PlaceInQueue,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, holds, wants, obstacle } = self;
        match obstacle {
            Obstacle::Lease => write!(f, "client {client} holds {holds:?} and waits for {wants:?}"),
            Obstacle::PlaceInQueue => {
                write!(f, "client {client} waits to write {wants:?}, which blocks new readers")
            }
        }
    }
}

/// One step of the search for a cycle: `owner` waits for `key`, behind an obstacle of the next.
struct Edge<'a> {
    owner: Owner,
    key: &'a LockKey,
    behind: Obstacle,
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
            let before = cycle.iter().cycle().skip(cycle.len() - 1);
            let link = |(edge, before): (&Edge<'_>, &Edge<'_>)| Wait {
                client: edge.owner.client,
                holds: before.key.to_string(),
                wants: edge.key.to_string(),
                obstacle: before.behind,
            };
            let cycle = cycle.iter().zip(before).map(link).collect();

            self.findings.insert(0, Finding::Deadlock { cycle, at_ns: now.as_nanos() });
            self.waits.least = None;
        }
    }

    /// Whether `wait` is behind `first`, perhaps through more waits. If so, `path` has the way.
    fn leads_back<'a>(
        &'a self,
        wait: &'a Asked,
        first: Owner,
        lasts: &dyn Fn(&Asked) -> bool,
        path: &mut Vec<Edge<'a>>,
    ) -> bool {
        if path.iter().any(|edge| edge.owner == wait.owner) {
            return false;
        }

        for other in self.waits.asked.values() {
            let shared = wait.request.keys().iter().find(|key| other.request.keys().contains(key));
            let Some(key) = shared else { continue };
            let Some(behind) = self.obstacle(wait, other, lasts) else { continue };
            path.push(Edge { owner: wait.owner, key, behind });

            // A lease stays while its owner waits for anything, and a place while it is not served.
            let keeps_it = |next: &&Asked| match behind {
                Obstacle::Lease => next.owner == other.owner && lasts(next),
                Obstacle::PlaceInQueue => next.request.id() == other.request.id(),
            };
            let mut next = self.waits.asked.values().filter(keeps_it);
            if other.owner == first || next.any(|next| self.leads_back(next, first, lasts, path)) {
                return true;
            }
            path.pop();
        }
        false
    }

    /// How `other`, a request for the same key, keeps `wait` waiting.
    fn obstacle(
        &self,
        wait: &Asked,
        other: &Asked,
        lasts: &dyn Fn(&Asked) -> bool,
    ) -> Option<Obstacle> {
        let reads = |asked: &Asked| asked.request.mode() == Mode::READ;
        if reads(wait) && reads(other) {
            return None;
        }
        if other.phase == Phase::Holding {
            let is_live = self.tenures.lasts_beyond(other.request.id(), wait.since);
            return is_live.then_some(Obstacle::Lease);
        }

        // Only a reader can wait for a key whose holders would admit it, and then a writer is ahead
        // of it. All writers of that key wait for the same holders, so their order does not matter.
        let is_queued = lasts(other) && other.request.keys().len() == 1;
        (self.waits.follows_queues && reads(wait) && is_queued && other.owner != wait.owner)
            .then_some(Obstacle::PlaceInQueue)
    }
}

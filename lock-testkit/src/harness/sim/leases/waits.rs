//! Deadlock detection, by a depth-first search for a cycle in the wait-for graph.

use std::fmt;

use leasehold::{LeaseId, LockKey, Mode, Timestamp};

use super::ledger::{Acquisition, Owner, Phase};
use crate::harness::sim::{outcome::Finding, world::State};

/// One client's wait in the cycle of a [deadlock](Finding::Deadlock).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Wait {
    /// The number of the client, from 1.
    pub client: u32,
    /// The key that the previous client in the cycle waits for. This client holds it, or is ahead
    /// in its queue.
    pub holds: String,
    /// The key that this client waits for.
    pub wants: String,
    obstacle: Obstacle,
}

/// How a client blocks the previous one in the cycle.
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

/// An edge of the wait-for graph: `owner` waits for `key`, which the next edge's owner blocks.
struct Edge<'a> {
    owner: Owner,
    key: &'a LockKey,
    behind: Obstacle,
}

impl State {
    /// Records the response to a lease request.
    pub(in crate::harness::sim) fn end_wait(&mut self, id: LeaseId, granted: bool, now: Timestamp) {
        self.detect_deadlock(id, granted, now);
        if let Some(acquisition) = self.waits.acquisitions.get_mut(&id) {
            acquisition.phase = if granted { Phase::Holding } else { Phase::Refused };
        }
    }

    /// Records that a client releases a lease, or gives up its wait.
    pub(in crate::harness::sim) fn forget_wait(&mut self, id: LeaseId, now: Timestamp) {
        self.detect_deadlock(id, false, now);
        self.waits.acquisitions.remove(&id);
    }

    /// Checks every wait for a deadlock. Called when the clients have not finished in time.
    pub(in crate::harness::sim) fn detect_deadlocks(&mut self, now: Timestamp) {
        for id in self.waits.acquisitions.keys().copied().collect::<Vec<_>>() {
            self.detect_deadlock(id, false, now);
        }
    }

    /// Reports a deadlock if this wait is part of a cycle when it ends. No holder in the cycle has
    /// released its lease, so only a timeout or an expiry can have ended the wait.
    fn detect_deadlock(&mut self, id: LeaseId, granted: bool, now: Timestamp) {
        let Some(min_deadlock_time) = self.waits.min_deadlock_time else { return };
        let Some(wait) = self.waits.acquisitions.get(&id) else { return };
        // A permit may be granted because a holder outside the cycle made room.
        if granted && !wait.request.mode().is_exclusive() {
            return;
        }

        let mut cycle = Vec::new();
        let is_long_wait = |wait: &Acquisition| {
            wait.phase == Phase::Waiting && now.since(wait.since) >= min_deadlock_time
        };
        if is_long_wait(wait) && self.find_cycle(wait, wait.owner, &is_long_wait, &mut cycle) {
            let previous = cycle.iter().cycle().skip(cycle.len() - 1);
            let to_wait = |(edge, previous): (&Edge<'_>, &Edge<'_>)| Wait {
                client: edge.owner.client,
                holds: previous.key.to_string(),
                wants: edge.key.to_string(),
                obstacle: previous.behind,
            };
            let cycle = cycle.iter().zip(previous).map(to_wait).collect();

            self.findings.insert(0, Finding::Deadlock { cycle, at_ns: now.as_nanos() });
            self.waits.min_deadlock_time = None;
        }
    }

    /// Searches for a chain of waits from `wait` to `start`. On success, `path` holds its edges.
    fn find_cycle<'a>(
        &'a self,
        wait: &'a Acquisition,
        start: Owner,
        is_long_wait: &dyn Fn(&Acquisition) -> bool,
        path: &mut Vec<Edge<'a>>,
    ) -> bool {
        if path.iter().any(|edge| edge.owner == wait.owner) {
            return false;
        }

        for other in self.waits.acquisitions.values() {
            let shared = wait.request.keys().iter().find(|key| other.request.keys().contains(key));
            let Some(key) = shared else { continue };
            let Some(behind) = self.obstacle(wait, other, is_long_wait) else { continue };
            path.push(Edge { owner: wait.owner, key, behind });

            // A lease blocks while its owner waits for anything. A place in a queue blocks until
            // that same request is served.
            let prolongs_obstacle = |next: &&Acquisition| match behind {
                Obstacle::Lease => next.owner == other.owner && is_long_wait(next),
                Obstacle::PlaceInQueue => next.request.id() == other.request.id(),
            };
            let mut next = self.waits.acquisitions.values().filter(prolongs_obstacle);
            if other.owner == start
                || next.any(|next| self.find_cycle(next, start, is_long_wait, path))
            {
                return true;
            }
            path.pop();
        }
        false
    }

    /// How `other`, a request for the same key, keeps `wait` waiting.
    fn obstacle(
        &self,
        wait: &Acquisition,
        other: &Acquisition,
        is_long_wait: &dyn Fn(&Acquisition) -> bool,
    ) -> Option<Obstacle> {
        let reads = |acquisition: &Acquisition| acquisition.request.mode() == Mode::READ;
        if reads(wait) && reads(other) {
            return None;
        }
        if other.phase == Phase::Holding {
            let is_live = self.leases.lasts_beyond(other.request.id(), wait.since);
            return is_live.then_some(Obstacle::Lease);
        }

        // Only a reader can wait for a key whose holders would admit it, and then a writer is ahead
        // of it. All writers of that key wait for the same holders, so their order does not matter.
        let is_queued = is_long_wait(other) && other.request.keys().len() == 1;
        (self.waits.follows_queues && reads(wait) && is_queued && other.owner != wait.owner)
            .then_some(Obstacle::PlaceInQueue)
    }
}

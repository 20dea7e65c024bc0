//! Which waiters were in a queue, as far as the answers to `inspect` prove it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Call, History, OpId, Operation, Outcome, Stamp};

impl History {
    /// Returns a copy in which acquires are marked as [enqueued](Operation::enqueued) wherever an
    /// `inspect` proves that they were queued.
    ///
    /// Call this before checking a history from a real server. Nothing else there shows when a
    /// waiter joined the queue, and FIFO order is only checked for marked waiters.
    ///
    /// If an `inspect` counts as many waiters as there were waiting acquires in flight, all of them
    /// were queued. The checker then assumes that each keeps its position until its deadline. If a
    /// waiter can lose it earlier, disable [`Policy::fifo`](super::Policy::fifo).
    #[must_use]
    pub fn with_seen_waiters(&self) -> Self {
        let mut sight = Sight::default();
        let mut seen: Vec<(Stamp, OpId)> = Vec::new();
        for (_, number, invoked) in self.first_and_last_events() {
            let op = &self.operations[number];
            match (&op.call, invoked) {
                (Call::Acquire { request, .. }, true) => sight.acquire_begins(op, &request.keys),
                (Call::Acquire { request, .. }, false) => sight.acquire_ends(op, &request.keys),
                (Call::Inspect { key }, true) => sight.inspect_begins(op, key),
                (Call::Inspect { key }, false) => {
                    let waiting = sight.inspect_ends(op, key);
                    if let Some((at, all)) = self.proven_waiters(op, &waiting) {
                        let unnoted = |id: &&OpId| self.operations[id.0].enqueued.is_none();
                        let open = all.iter().filter(|id| sight.is_open(key, **id));
                        seen.extend(open.filter(unnoted).map(|id| (at, *id)));
                    }
                }
                _ => {}
            }
        }
        let mut noted: BTreeSet<OpId> = BTreeSet::new();
        seen.retain(|(_, op)| noted.insert(*op));
        self.with_notes(&mut seen)
    }

    /// The first and the last event of each operation, in order: index of the event, operation,
    /// whether it is the first.
    fn first_and_last_events(&self) -> Vec<(usize, usize, bool)> {
        let begin = |op: &Operation| (op.invoked.index, op.id.0, true);
        let end = |op: &Operation| op.closed().map(|closed| (closed.index, op.id.0, false));
        let mut events: Vec<_> =
            self.operations.iter().flat_map(|op| [Some(begin(op)), end(op)]).flatten().collect();
        events.sort_unstable();
        events
    }

    /// If the answer to the `inspect` counts as many waiters as `waiting` has: `waiting`, and when
    /// the answer came. Each of these acquires was then certainly in the queue.
    fn proven_waiters<'a>(
        &self,
        reading: &Operation,
        waiting: &'a BTreeSet<OpId>,
    ) -> Option<(Stamp, &'a BTreeSet<OpId>)> {
        let (returned, outcome) = reading.returned.as_ref()?;
        let Outcome::State { waiters: Some(count), .. } = outcome else { return None };
        let lease = |op: &OpId| self.operations[op.0].call.lease();
        let leases: BTreeSet<_> = waiting.iter().filter_map(lease).collect();
        // Two calls with one lease id share one place in the queue, and either of them may have it.
        let told = leases.len() == *count && leases.len() == waiting.len();
        told.then_some((*returned, waiting))
    }

    /// The history with an `enqueued` event for each acquire in `seen`, right after the answer that
    /// proves it.
    fn with_notes(&self, seen: &mut [(Stamp, OpId)]) -> Self {
        seen.sort();
        let mut next = self.clone();
        let before = |index: usize| seen.partition_point(|(stamp, _)| stamp.index < index);
        let move_on = |stamp: &mut Stamp| stamp.index += before(stamp.index);
        for op in &mut next.operations {
            move_on(&mut op.invoked);
            op.enqueued.iter_mut().for_each(move_on);
            op.returned.iter_mut().for_each(|(stamp, _)| move_on(stamp));
            op.settled.iter_mut().for_each(move_on);
        }
        for (place, (stamp, op)) in seen.iter().enumerate() {
            let index = stamp.index + place + 1;
            next.operations[op.0].enqueued = Some(Stamp { index, at_ns: stamp.at_ns });
        }
        next.events += seen.len();
        next
    }
}

/// Which acquires the answer to an `inspect` may count, tracked event by event.
#[derive(Default)]
struct Sight {
    /// By key, the acquires that may be waiting now.
    open: BTreeMap<Arc<str>, BTreeSet<OpId>>,
    /// By key, each `inspect` in flight, with the acquires that may have waited since it was
    /// invoked.
    looking: BTreeMap<Arc<str>, BTreeMap<OpId, BTreeSet<OpId>>>,
}

impl Sight {
    fn acquire_begins(&mut self, op: &Operation, keys: &[Arc<str>]) {
        for key in keys {
            self.open.entry(Arc::clone(key)).or_default().insert(op.id);
            let looking = self.looking.get_mut(key).into_iter().flatten();
            looking.for_each(|(_, waiting)| {
                waiting.insert(op.id);
            });
        }
    }

    fn acquire_ends(&mut self, op: &Operation, keys: &[Arc<str>]) {
        for key in keys {
            self.open.entry(Arc::clone(key)).or_default().remove(&op.id);
        }
    }

    fn inspect_begins(&mut self, op: &Operation, key: &Arc<str>) {
        let waiting = self.open.get(key).cloned().unwrap_or_default();
        self.looking.entry(Arc::clone(key)).or_default().insert(op.id, waiting);
    }

    fn inspect_ends(&mut self, op: &Operation, key: &Arc<str>) -> BTreeSet<OpId> {
        self.looking.get_mut(key).and_then(|looking| looking.remove(&op.id)).unwrap_or_default()
    }

    fn is_open(&self, key: &Arc<str>, op: OpId) -> bool {
        self.open.get(key).is_some_and(|open| open.contains(&op))
    }
}

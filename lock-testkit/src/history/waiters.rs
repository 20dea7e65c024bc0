//! Corrects which acquires count as queued, as from the waiter counts that `inspect` returned.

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
        let mut tracker = WaiterTracker::default();
        let mut proofs = Vec::new();

        for boundary in self.boundaries() {
            let op = &self.operations[boundary.op.0];
            match (&op.call, boundary.is_start) {
                (Call::Acquire { request, .. }, true) => tracker.acquire_begins(op, &request.keys),
                (Call::Acquire { request, .. }, false) => tracker.acquire_ends(op, &request.keys),
                (Call::Inspect { key }, true) => tracker.inspect_begins(op, key),
                (Call::Inspect { key }, false) => {
                    let candidates = tracker.inspect_ends(op, key);
                    let Some(stamp) = self.all_queued_at(op, &candidates) else { continue };

                    for waiter in candidates {
                        if tracker.is_open(key, waiter)
                            && self.operations[waiter.0].enqueued.is_none()
                        {
                            proofs.push(QueueProof { stamp, waiter });
                        }
                    }
                }
                _ => {}
            }
        }

        // Keep the first proof for each waiter.
        let mut proven = BTreeSet::new();
        proofs.retain(|proof| proven.insert(proof.waiter));
        self.with_enqueued_events(&mut proofs)
    }

    /// Removes the `enqueued` events of these waiters, so that any request may overtake them.
    #[cfg(feature = "harness")]
    pub(crate) fn forget_positions(&mut self, waiters: &BTreeSet<OpId>) {
        for waiter in waiters {
            let Some(removed) = self.operations[waiter.0].enqueued.take() else { continue };

            let stamps = self.operations.iter_mut().flat_map(Operation::stamps_mut);
            stamps.filter(|stamp| stamp.index > removed.index).for_each(|stamp| stamp.index -= 1);
            self.events -= 1;
        }
    }

    /// Returns the first and last event of each operation, in order.
    fn boundaries(&self) -> Vec<Boundary> {
        let mut events = Vec::new();
        for op in &self.operations {
            events.push(Boundary { index: op.invoked.index, op: op.id, is_start: true });
            if let Some(closed) = op.closed() {
                events.push(Boundary { index: closed.index, op: op.id, is_start: false });
            }
        }

        events.sort_unstable();
        events
    }

    /// Returns when `inspect` returned, if its waiter count proves that every acquire in `waiting`
    /// was queued.
    fn all_queued_at(&self, inspect: &Operation, waiting: &BTreeSet<OpId>) -> Option<Stamp> {
        let (returned, outcome) = inspect.returned.as_ref()?;
        let Outcome::State { waiters: Some(count), .. } = outcome else { return None };
        let lease = |op: &OpId| self.operations[op.0].call.lease();
        let leases: BTreeSet<_> = waiting.iter().filter_map(lease).collect();

        // Two calls with one lease id share a queue position, so the count proves neither.
        let counts_all = leases.len() == *count && leases.len() == waiting.len();
        counts_all.then_some(*returned)
    }

    /// Returns a copy with an `enqueued` event for each waiter, directly after the response that
    /// proves it.
    fn with_enqueued_events(&self, proofs: &mut [QueueProof]) -> Self {
        proofs.sort();
        let mut history = self.clone();

        // Shift the existing events to make room.
        let inserted_before =
            |index: usize| proofs.partition_point(|proof| proof.stamp.index < index);
        let shift = |stamp: &mut Stamp| stamp.index += inserted_before(stamp.index);
        for op in &mut history.operations {
            shift(&mut op.invoked);
            op.enqueued.iter_mut().for_each(shift);
            op.returned.iter_mut().for_each(|(stamp, _)| shift(stamp));
            op.settled.iter_mut().for_each(shift);
        }

        for (position, QueueProof { stamp, waiter }) in proofs.iter().enumerate() {
            let index = stamp.index + position + 1;
            history.operations[waiter.0].enqueued = Some(Stamp { index, at_ns: stamp.at_ns });
        }
        history.events += proofs.len();
        history
    }
}

/// The first or last event of an operation. Boundaries sort by event index.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Boundary {
    index: usize,
    op: OpId,
    is_start: bool,
}

/// The return of an `inspect` which proves that `waiter` was queued. Proofs sort by that event.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct QueueProof {
    stamp: Stamp,
    waiter: OpId,
}

/// Tracks which acquires each `inspect` may have counted as waiters.
#[derive(Default)]
struct WaiterTracker {
    /// By key, the acquires that may be waiting now.
    open: BTreeMap<Arc<str>, BTreeSet<OpId>>,
    /// By key, each `inspect` in flight, with the acquires that may have waited since it was
    /// invoked.
    inspects: BTreeMap<Arc<str>, BTreeMap<OpId, BTreeSet<OpId>>>,
}

impl WaiterTracker {
    fn acquire_begins(&mut self, op: &Operation, keys: &[Arc<str>]) {
        for key in keys {
            self.open.entry(Arc::clone(key)).or_default().insert(op.id);
            for (_, waiting) in self.inspects.get_mut(key).into_iter().flatten() {
                waiting.insert(op.id);
            }
        }
    }

    fn acquire_ends(&mut self, op: &Operation, keys: &[Arc<str>]) {
        for key in keys {
            self.open.entry(Arc::clone(key)).or_default().remove(&op.id);
        }
    }

    fn inspect_begins(&mut self, op: &Operation, key: &Arc<str>) {
        let waiting = self.open.get(key).cloned().unwrap_or_default();
        self.inspects.entry(Arc::clone(key)).or_default().insert(op.id, waiting);
    }

    fn inspect_ends(&mut self, op: &Operation, key: &Arc<str>) -> BTreeSet<OpId> {
        self.inspects.get_mut(key).and_then(|inspects| inspects.remove(&op.id)).unwrap_or_default()
    }

    fn is_open(&self, key: &Arc<str>, op: OpId) -> bool {
        self.open.get(key).is_some_and(|open| open.contains(&op))
    }
}

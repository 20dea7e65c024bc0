//! Finds the waiters that a halted server may have sent to the back of the queue.
//!
//! A wait can be dropped while the server is paused or down. If its key is free by then, the
//! backend grants it to the first waiter, whose task can't run. That lease may expire before the
//! server continues. The waiter then queues again within the same call, which its history does not
//! show, so its position must not be checked.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use leasehold::{LockKey, Timestamp};

use crate::history::{Call, History, Mode, OpId, Operation};

/// The moments at which waits were dropped at a halted server, in order.
#[derive(Debug, Default)]
pub(in crate::harness::sim) struct Departures(Vec<Departure>);

#[derive(Debug)]
struct Departure {
    at_ns: u64,
    /// The keys that were held exclusively, and so could not be granted.
    locked: Vec<LockKey>,
    /// When the server continued.
    resumed_ns: u64,
}

impl Departures {
    pub(in crate::harness::sim) fn record(&mut self, now: Timestamp, locked: Vec<LockKey>) {
        self.0.push(Departure { at_ns: now.as_nanos(), locked, resumed_ns: u64::MAX });
    }

    /// Records that the server runs.
    pub(in crate::harness::sim) fn resume(&mut self, now: Timestamp) {
        for departure in &mut self.0 {
            departure.resumed_ns = departure.resumed_ns.min(now.as_nanos());
        }
    }

    /// The waiters whose grant may have expired before the server continued.
    pub(in crate::harness::sim) fn requeued(&self, history: &History) -> BTreeSet<OpId> {
        // When the lease of each waiter expires, if it was granted during a halt.
        let mut expiries = BTreeMap::<OpId, u64>::new();
        let mut requeued = BTreeSet::new();

        for departure in &self.0 {
            for key in departure.free_keys(history) {
                let mut queue = departure.queue(history, key);
                queue.retain(|op| expiries.get(&op.id).is_none_or(|at| *at > departure.at_ns));

                for op in next_in_line(&queue) {
                    let ttl_ns = op.call.request().map_or(0, |request| request.ttl_ns);
                    let expiry = departure.at_ns.saturating_add(ttl_ns);
                    if *expiries.entry(op.id).or_insert(expiry) <= departure.resumed_ns {
                        requeued.insert(op.id);
                    }
                }
            }
        }
        requeued
    }
}

impl Departure {
    /// The keys of the dropped waits that the backend could grant.
    fn free_keys<'a>(&self, history: &'a History) -> BTreeSet<&'a Arc<str>> {
        let was_dropped = |op: &&Operation| {
            op.call.waits() && op.settled.is_some_and(|settled| settled.at_ns == self.at_ns)
        };
        let keys = history.operations().iter().filter(was_dropped).flat_map(|op| op.call.keys());
        keys.filter(|key| self.locked.iter().all(|locked| locked.as_str() != &***key)).collect()
    }

    /// The remaining waiters for `key` whose deadline has not passed, in order.
    fn queue<'a>(&self, history: &'a History, key: &Arc<str>) -> Vec<&'a Operation> {
        let is_waiting = |op: &&Operation| {
            matches!(op.call, Call::Acquire { deadline_ns, .. } if deadline_ns > self.at_ns)
                && op.call.keys().contains(key)
                && op.enqueued.is_some_and(|enqueued| enqueued.at_ns <= self.at_ns)
                && op.closed().is_none_or(|closed| closed.at_ns > self.at_ns)
        };
        history.operations().iter().filter(is_waiting).collect()
    }
}

/// The waiters that can be granted at once: the first, or all shared ones at the front.
fn next_in_line<'a>(queue: &'a [&'a Operation]) -> &'a [&'a Operation] {
    let is_shared =
        |op: &&&Operation| op.call.request().is_some_and(|request| request.mode != Mode::Exclusive);
    let count = queue.iter().take_while(is_shared).count().max(1);
    &queue[..count.min(queue.len())]
}

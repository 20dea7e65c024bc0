//! A view of a history as a sequence of events, rather than of operations.

use super::{History, Operation, Outcome, Stamp};

/// What happened to an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EventKind<'a> {
    Invoked,
    Enqueued,
    Returned(&'a Outcome),
    Settled,
}

/// One step in the life of an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Event<'a> {
    pub(crate) stamp: Stamp,
    pub(crate) op: &'a Operation,
    pub(crate) kind: EventKind<'a>,
}

impl Operation {
    fn events(&self) -> impl Iterator<Item = Event<'_>> {
        let returned = self.returned.as_ref();
        let all = [
            Some((self.invoked, EventKind::Invoked)),
            self.enqueued.map(|stamp| (stamp, EventKind::Enqueued)),
            returned.map(|(stamp, outcome)| (*stamp, EventKind::Returned(outcome))),
            self.settled.map(|stamp| (stamp, EventKind::Settled)),
        ];
        all.into_iter().flatten().map(|(stamp, kind)| Event { stamp, op: self, kind })
    }
}

impl History {
    /// Returns all events in the order in which they happened.
    pub(crate) fn ordered_events(&self) -> Vec<Event<'_>> {
        let mut events = Vec::with_capacity(self.events);
        events.extend(self.operations.iter().flat_map(Operation::events));
        events.sort_by_key(|event: &Event<'_>| event.stamp.index);
        events
    }
}

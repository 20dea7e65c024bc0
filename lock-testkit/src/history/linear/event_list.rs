//! The events of the operations that are not yet linearized, in real-time order.

/// An event of the operation with this index in the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Invoked(usize),
    Closed(usize),
}

/// A circular doubly linked list of events.
///
/// Unlinked nodes keep their links ("dancing links"), so removing an operation and restoring it on
/// backtracking both take constant time.
#[derive(Debug)]
pub(super) struct EventList {
    events: Vec<Event>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// The positions of each operation's events.
    positions: Vec<EventPositions>,
}

#[derive(Clone, Copy, Debug)]
struct EventPositions {
    invoked: usize,
    closed: Option<usize>,
}

/// The position of the dummy node before the first event and after the last.
const SENTINEL: usize = 0;

impl EventList {
    /// Creates a list of these events, which must be in order.
    pub(super) fn new(events: &[Event], operations: usize) -> Self {
        let count = events.len() + 1;
        let mut positions = vec![EventPositions { invoked: SENTINEL, closed: None }; operations];
        for (index, event) in events.iter().enumerate() {
            match *event {
                Event::Invoked(op) => positions[op].invoked = index + 1,
                Event::Closed(op) => positions[op].closed = Some(index + 1),
            }
        }

        let events = std::iter::once(Event::Closed(usize::MAX)).chain(events.iter().copied());
        Self {
            events: events.collect(),
            next: (0..count).map(|position| (position + 1) % count).collect(),
            previous: (0..count).map(|position| (position + count - 1) % count).collect(),
            positions,
        }
    }

    /// Returns the first event and its position.
    pub(super) fn first(&self) -> Option<(usize, Event)> {
        self.after(SENTINEL)
    }

    /// Returns the event after `position`, and its position.
    #[inline]
    pub(super) fn after(&self, position: usize) -> Option<(usize, Event)> {
        let next = self.next[position];
        (next != SENTINEL).then(|| (next, self.events[next]))
    }

    /// Removes the events of an operation.
    pub(super) fn remove(&mut self, op: usize) {
        let EventPositions { invoked, closed } = self.positions[op];
        self.unlink(invoked);
        if let Some(closed) = closed {
            self.unlink(closed);
        }
    }

    /// Restores the operation that was removed last.
    pub(super) fn restore(&mut self, op: usize) {
        let EventPositions { invoked, closed } = self.positions[op];
        if let Some(closed) = closed {
            self.relink(closed);
        }
        self.relink(invoked);
    }

    fn unlink(&mut self, position: usize) {
        let previous = self.previous[position];
        let next = self.next[position];
        self.next[previous] = next;
        self.previous[next] = previous;
    }

    fn relink(&mut self, position: usize) {
        let previous = self.previous[position];
        let next = self.next[position];
        self.next[previous] = position;
        self.previous[next] = position;
    }
}

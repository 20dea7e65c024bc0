//! How faults change a message between sender and receiver.

use std::time::Duration;

use leasehold::Timestamp;

use super::plan::Change;

/// How one message travels: all changes that faults make to it, taken together.
#[derive(Debug)]
pub(super) struct Way {
    pub(super) delay: Duration,
    pub(super) lost: bool,
    /// Whether later messages can overtake this one.
    overtaken: bool,
    /// How long after the message its copy arrives, if there is a copy.
    pub(super) again: Option<Duration>,
}

impl Way {
    pub(super) fn of<'a>(changes: impl IntoIterator<Item = &'a Change>, ttl: Duration) -> Self {
        let mut way = Self { delay: Duration::ZERO, lost: false, overtaken: false, again: None };
        for change in changes {
            match change {
                Change::Lose => way.lost = true,
                Change::Delay(span) => way.delay += span.of(ttl),
                Change::Reorder(span) => {
                    way.delay += span.of(ttl);
                    way.overtaken = true;
                }
                Change::Duplicate(span) => way.again = Some(span.of(ttl)),
            }
        }
        way
    }

    /// Returns when the message arrives; without faults it would arrive at `at`. `last` is the
    /// latest arrival on the same connection, and is updated.
    pub(super) fn arrival(&self, at: Timestamp, last: &mut Timestamp) -> Timestamp {
        let at = at + self.delay;
        if self.overtaken {
            return at;
        }
        let at = at.max(*last);
        if !self.lost {
            *last = at;
        }
        at
    }
}

//! Applies message faults: loss, delay, reordering and duplication.

use std::time::Duration;

use leasehold::Timestamp;

use crate::harness::sim::plan::Change;

/// The combined effect of all faults on one message.
#[derive(Debug)]
pub(in crate::harness::sim) struct Delivery {
    pub(in crate::harness::sim) delay: Duration,
    pub(in crate::harness::sim) lost: bool,
    /// Whether later messages can overtake this one.
    is_reordered: bool,
    /// How long after the message its duplicate arrives, if it has one.
    pub(in crate::harness::sim) duplicate_after: Option<Duration>,
}

impl Delivery {
    pub(in crate::harness::sim) fn of<'a>(
        changes: impl IntoIterator<Item = &'a Change>,
        ttl: Duration,
    ) -> Self {
        let mut delivery =
            Self { delay: Duration::ZERO, lost: false, is_reordered: false, duplicate_after: None };
        for change in changes {
            match change {
                Change::Lose => delivery.lost = true,
                Change::Delay(span) => delivery.delay += span.of(ttl),
                Change::Reorder(span) => {
                    delivery.delay += span.of(ttl);
                    delivery.is_reordered = true;
                }
                Change::Duplicate(span) => delivery.duplicate_after = Some(span.of(ttl)),
            }
        }
        delivery
    }

    /// Returns the arrival time of a message that would arrive at `at` without faults. Unless it is
    /// reordered, it queues behind the connection's `last_arrival`, which is updated.
    pub(in crate::harness::sim) fn arrival(
        &self,
        at: Timestamp,
        last_arrival: &mut Timestamp,
    ) -> Timestamp {
        let at = at + self.delay;
        if self.is_reordered {
            return at;
        }

        let at = at.max(*last_arrival);
        if !self.lost {
            *last_arrival = at;
        }
        at
    }
}

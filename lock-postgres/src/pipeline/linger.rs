//! Briefly delays a batch so that the callers of the previous one can join it.
//!
//! Otherwise, tasks that lock in a loop split into two alternating batches, each of which waits for
//! its own WAL flush.
//!
//! A caller is *prompt* if it calls again within a quarter of a round trip after its response. If
//! all callers of one batch were prompt, they probably lock in a loop. After the following batch,
//! the worker then waits for that batch's callers, for as long as they could still be prompt.
//!
//! Callers have no identity here, so any operation that arrives in time counts as one of them.

use std::{mem, time::Duration};

use leasehold::Timestamp;

/// A prompt caller calls again within the round-trip time divided by this.
const ROUND_TRIP_DIVISOR: u32 = 4;

#[derive(Default)]
pub(super) struct Linger {
    last: CompletedBatch,
    /// The worker sees this batch's callers return only after the round trip of the `last` one.
    second_last: CompletedBatch,
}

#[derive(Clone, Copy, Default)]
struct CompletedBatch {
    responded_at: Timestamp,
    prompt_until: Timestamp,
    callers: usize,
    /// How many operations have arrived between `responded_at` and `prompt_until`.
    prompt_callers: usize,
}

impl Linger {
    /// Records that a batch has got its response `now`.
    pub(super) fn record_round_trip(
        &mut self,
        callers: usize,
        round_trip: Duration,
        now: Timestamp,
    ) {
        let completed = CompletedBatch {
            responded_at: now,
            prompt_until: now + round_trip / ROUND_TRIP_DIVISOR,
            callers,
            prompt_callers: 0,
        };
        self.second_last = mem::replace(&mut self.last, completed);
    }

    /// Records an operation that a caller has submitted at this instant.
    pub(super) fn record_arrival(&mut self, arrived_at: Timestamp) {
        for batch in [&mut self.last, &mut self.second_last] {
            if (batch.responded_at..=batch.prompt_until).contains(&arrived_at) {
                batch.prompt_callers += 1;
            }
        }
    }

    /// Until when to wait for another operation. `None` if the next batch should be sent at once.
    pub(super) fn waits_until(&self) -> Option<Timestamp> {
        let Self { last, second_last } = self;
        let callers_loop = second_last.callers > 0 && second_last.have_all_returned();
        (callers_loop && !last.have_all_returned()).then_some(last.prompt_until)
    }
}

impl CompletedBatch {
    const fn have_all_returned(&self) -> bool {
        self.prompt_callers >= self.callers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const ROUND_TRIP: Duration = Duration::from_millis(8);

    /// Completes two batches of two calls, at 8 ms and at 16 ms. The callers of the first batch
    /// return after these `delays`, which are prompt up to 2 ms.
    fn linger_after(delays: [Duration; 2]) -> Linger {
        let mut linger = Linger::default();
        let first_response = Timestamp::ORIGIN + ROUND_TRIP;
        linger.record_round_trip(2, ROUND_TRIP, first_response);
        assert_eq!(linger.waits_until(), None);

        linger.record_round_trip(2, ROUND_TRIP, first_response + ROUND_TRIP);
        for delay in delays {
            linger.record_arrival(first_response + delay);
        }
        linger
    }

    #[test]
    fn batch_waits_only_for_prompt_callers_until_they_return() {
        assert_eq!(linger_after([MS, MS * 3]).waits_until(), None);

        let mut linger = linger_after([MS, MS * 2]);
        for _caller in 0..2 {
            assert_eq!(linger.waits_until(), Some(Timestamp::ORIGIN + MS * 18));
            linger.record_arrival(Timestamp::ORIGIN + MS * 17);
        }
        assert_eq!(linger.waits_until(), None);
    }
}

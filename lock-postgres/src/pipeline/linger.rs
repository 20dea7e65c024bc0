//! Briefly delays a batch so that the callers of the previous one can join it.
//!
//! Otherwise, tasks that lock in a loop split into two alternating batches, each of which waits for
//! its own WAL flush.
//!
//! The delay is at most a quarter of a round trip, and applies only if all callers of the batch
//! before the last one came back that promptly.

use std::time::Duration;

use leasehold::Timestamp;

/// A caller is *prompt* if it calls again within the round-trip time divided by this.
const ROUND_TRIP_DIVISOR: u32 = 4;

#[derive(Default)]
pub(super) struct Linger {
    last: CompletedBatch,
    /// The batch before it, whose callers may have come while the last one was under way.
    earlier: CompletedBatch,
}

#[derive(Clone, Copy, Default)]
struct CompletedBatch {
    /// When its response arrived.
    at: Timestamp,
    prompt_until: Timestamp,
    callers: usize,
    /// How many operations have arrived between `at` and `prompt_until`.
    prompt: usize,
}

impl Linger {
    /// Records that a batch has its response `now`.
    pub(super) fn record_response(&mut self, callers: usize, took: Duration, now: Timestamp) {
        let next = CompletedBatch {
            at: now,
            prompt_until: now + took / ROUND_TRIP_DIVISOR,
            callers,
            prompt: 0,
        };
        self.earlier = std::mem::replace(&mut self.last, next);
    }

    /// Records an operation that was added at this instant.
    pub(super) fn record_arrival(&mut self, at: Timestamp) {
        for batch in [&mut self.last, &mut self.earlier] {
            batch.prompt += usize::from((batch.at..=batch.prompt_until).contains(&at));
        }
    }

    /// Until when to wait for another operation: only if all callers were prompt the time before,
    /// which is rare unless they lock in a loop.
    pub(super) fn waits_until(&self) -> Option<Timestamp> {
        let Self { last, earlier } = self;
        let were_prompt = earlier.callers > 0 && earlier.prompt >= earlier.callers;
        (were_prompt && last.prompt < last.callers).then_some(last.prompt_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Completes two batches of two calls. The callers of the first return after `delays_ms`.
    fn linger_after(delays_ms: [u32; 2]) -> Linger {
        let mut linger = Linger::default();
        let first = Timestamp::ORIGIN + MS * 8;
        linger.record_response(2, MS * 8, first);
        assert_eq!(linger.waits_until(), None);

        linger.record_response(2, MS * 8, first + MS * 8);
        delays_ms.into_iter().for_each(|millis| linger.record_arrival(first + MS * millis));
        linger
    }

    #[test]
    fn batch_waits_only_for_prompt_callers_until_they_return() {
        assert_eq!(linger_after([1, 3]).waits_until(), None);

        let mut linger = linger_after([1, 2]);
        for _ in 0..2 {
            assert_eq!(linger.waits_until(), Some(Timestamp::ORIGIN + MS * 18));
            linger.record_arrival(Timestamp::ORIGIN + MS * 17);
        }
        assert_eq!(linger.waits_until(), None);
    }
}

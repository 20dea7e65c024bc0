//! Whether the next batch waits for the callers of the last one.
//!
//! Tasks that lock in a loop otherwise alternate between two batches, and each batch waits for a
//! flush.

use std::time::Duration;

use leasehold::Timestamp;

/// A caller is *prompt* if it is back within this part of its batch's round trip.
const PROMPT: u32 = 4;

#[derive(Default)]
pub(super) struct Gathering {
    last: Answered,
    /// The batch before it, whose callers may have come while the last one was under way.
    earlier: Answered,
}

#[derive(Clone, Copy, Default)]
struct Answered {
    at: Timestamp,
    prompt_until: Timestamp,
    callers: usize,
    /// How many operations have come from `at` to `prompt_until`.
    prompt: usize,
}

impl Gathering {
    /// Records that a batch has its answer `now`.
    pub(super) fn answered(&mut self, callers: usize, took: Duration, now: Timestamp) {
        let next = Answered { at: now, prompt_until: now + took / PROMPT, callers, prompt: 0 };
        self.earlier = std::mem::replace(&mut self.last, next);
    }

    /// Records an operation that was added at this instant.
    pub(super) fn came(&mut self, at: Timestamp) {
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

    /// After two batches of two, the callers of the first of which came back after so many ms.
    fn after(back: [u32; 2]) -> Gathering {
        let mut gathering = Gathering::default();
        let first = Timestamp::ORIGIN + MS * 8;
        gathering.answered(2, MS * 8, first);
        assert_eq!(gathering.waits_until(), None);
        gathering.answered(2, MS * 8, first + MS * 8);
        back.into_iter().for_each(|millis| gathering.came(first + MS * millis));
        gathering
    }

    #[test]
    fn a_batch_waits_only_for_callers_that_were_prompt_and_only_until_they_are_back() {
        assert_eq!(after([1, 3]).waits_until(), None);
        let mut gathering = after([1, 2]);
        for _ in 0..2 {
            assert_eq!(gathering.waits_until(), Some(Timestamp::ORIGIN + MS * 18));
            gathering.came(Timestamp::ORIGIN + MS * 17);
        }
        assert_eq!(gathering.waits_until(), None);
    }
}

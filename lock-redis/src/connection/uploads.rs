//! Decides when a script is sent with `EVAL` instead of `EVALSHA`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// A script is called by its digest, since the server mostly has it. If the server lacks it, one
/// call brings the text, however many were refused.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// It is odd while the text is wanted, and grows with each change of that.
    number: AtomicU64,
    /// Whether the server has run the script since it last lacked any.
    pub(super) has_run: AtomicBool,
}

/// How one call is sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Upload {
    pub(super) brings_text: bool,
    number: u64,
}

impl Uploads {
    pub(super) fn next_call(&self) -> Upload {
        match self
            .number
            .fetch_update(Relaxed, Relaxed, |number| (number % 2 == 1).then_some(number + 1))
        {
            Ok(wanted) => Upload { brings_text: true, number: wanted + 1 },
            Err(number) => Upload { brings_text: false, number },
        }
    }

    /// Called when the server has lacked the script. That is news unless the text was sent since.
    pub(super) fn record_refusal(&self, Upload { number, .. }: Upload) {
        let _no_news = self.number.compare_exchange(number, number + 1, Relaxed, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_that_are_refused_together_bring_the_text_once() {
        let uploads = Uploads::default();
        let first = [(); 3].map(|()| uploads.next_call());
        assert_eq!(first.map(|call| call.brings_text), [false; 3]);
        let again = first.map(|refused| {
            uploads.record_refusal(refused);
            uploads.next_call()
        });
        assert_eq!(again.map(|call| call.brings_text), [true, false, false]);
        uploads.record_refusal(again[2]);
        assert!(uploads.next_call().brings_text, "the server has forgotten it again");
    }
}

//! The pauses between attempts to connect.

use std::time::Duration;

use leasehold::{__internal::Mutex, Backoff, Runtime, Timestamp};

const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause after failed attempts. It is short, since the server may be back and callers
/// wait.
const LONGEST_AFTER_FAILURE: Duration = Duration::from_millis(100);
/// The longest pause after connections that did not last. With jitter it is below the default
/// `response_timeout`.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
const AFTER_FAILURE: Backoff = Backoff::doubling(FIRST_PAUSE, LONGEST_AFTER_FAILURE);
const AFTER_CONNECTION: Backoff = Backoff::doubling(FIRST_PAUSE, LONGEST_PAUSE);
/// After this time without an attempt, the pauses begin again with the shortest.
const CALM: Duration = Duration::from_secs(5);

/// Makes attempts to connect wait if they follow each other closely. Otherwise every command would
/// try a server that is full, or one that accepts connections and is of no use, such as a replica
/// behind its primary's address.
#[derive(Debug, Default)]
pub(super) struct ReconnectBackoff(Mutex<Last>);

/// The result of the last attempt.
#[derive(Debug, Default)]
struct Last {
    /// Since when all attempts have failed.
    failing: Option<Timestamp>,
    /// How many attempts came closely before it.
    attempts: u32,
    /// When the pause after the last attempt is over.
    next: Timestamp,
}

impl ReconnectBackoff {
    /// Waits until it is time for another attempt.
    pub(super) async fn wait(&self, runtime: &Runtime) {
        let next = self.0.lock().next;
        runtime.sleep_until(next).await;
    }

    /// Since when every attempt has failed. `None` if the last one succeeded, or was long ago.
    pub(super) fn failing_since(&self, now: Timestamp) -> Option<Timestamp> {
        let last = self.0.lock();
        last.failing.filter(|_| now.since(last.next) <= CALM)
    }

    /// Takes note of an attempt. The next one has to wait, longer each time, with jitter.
    pub(super) fn note_attempt(&self, runtime: &Runtime, failed: bool) {
        let now = runtime.now();
        let mut last = self.0.lock();
        let calm = last.next == Timestamp::ORIGIN || now.since(last.next) > CALM;
        let pauses = if failed { AFTER_FAILURE } else { AFTER_CONNECTION };

        last.attempts = if calm { 0 } else { last.attempts.saturating_add(1) };
        last.next = now + pauses.delay(last.attempts, runtime.entropy());
        last.failing = failed.then(|| last.failing.filter(|_| !calm).unwrap_or(now));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn attempts_that_follow_each_other_closely_come_ever_more_slowly() {
        for (failed, longest) in [(false, LONGEST_PAUSE), (true, LONGEST_AFTER_FAILURE)] {
            let (runtime, clock) = Runtime::manual(1);
            let backoff = ReconnectBackoff::default();
            assert!(backoff.wait(&runtime).now_or_never().is_some(), "the first comes at once");
            let mut pauses = Vec::new();
            for _ in 0..9 {
                backoff.note_attempt(&runtime, failed);
                assert!(backoff.wait(&runtime).now_or_never().is_none());
                pauses.push(backoff.0.lock().next.since(runtime.now()));
                clock.jump_to(backoff.0.lock().next);
                assert!(backoff.wait(&runtime).now_or_never().is_some());
            }
            assert!(pauses[0] >= FIRST_PAUSE / 2 && pauses[0] <= FIRST_PAUSE, "{pauses:?}");
            assert!(pauses[8] >= longest / 2 && pauses[8] <= longest, "{pauses:?}");
            clock.jump_to(runtime.now() + CALM * 2);
            backoff.note_attempt(&runtime, failed);
            assert!(
                backoff.0.lock().next.since(runtime.now()) <= FIRST_PAUSE,
                "a calm time ends the series"
            );
        }
    }
}

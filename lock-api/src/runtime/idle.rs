//! Keeps a background thread awake while its work comes in quick succession.
//!
//! To sleep and be woken costs as much as a short pause, above all in a virtual machine. So while
//! nearly all pauses are short, the thread polls through them, and yields its core at each turn.
#![allow(clippy::disallowed_methods, reason = "only the scheduling of a real thread depends on it")]

use std::{
    cell::Cell,
    future::poll_fn,
    pin::pin,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use tokio::{sync::Notify, task::yield_now};

/// The longest short pause. The thread polls no longer than this.
const SHORT: Duration = Duration::from_micros(200);

/// How many short pauses in a row make the thread begin to poll. A long one undoes half of them.
const STREAK: u32 = 8;

/// If a yield takes longer than this, others need the core, and a sleeping thread gets it sooner.
const SLOW_YIELD: Duration = Duration::from_millis(1);

/// The thread then does not poll for so many times as long as the yield took.
const BACKOFF: u32 = 50;

thread_local! {
    /// When the last pause ended. `None` during a pause.
    static RESUMED: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Whether a task has said that the next pause is short.
    static ANNOUNCED: Cell<bool> = const { Cell::new(false) };
}

/// Makes a background thread poll through its next pause, whatever the last ones were like. For a
/// task on it that knows that work is about to come.
#[doc(hidden)]
pub fn announce_short_pause() {
    ANNOUNCED.set(true);
}

/// Makes each poll of this task end a pause.
pub(super) async fn as_work(task: impl Future<Output = ()>) {
    let mut task = pin!(task);
    poll_fn(|context| {
        RESUMED.set(RESUMED.get().or_else(|| Some(Instant::now())));
        task.as_mut().poll(context)
    })
    .await;
}

/// What the thread must call before it sleeps, and the task that then may keep it awake.
pub(super) fn poller() -> (impl Fn() + Send + Sync, impl Future<Output = ()> + Send) {
    let pause_begins = Arc::new(Notify::new());
    let polling = poll_through_pauses(Arc::clone(&pause_begins));
    let before_sleep = move || {
        if RESUMED.get().is_some() {
            pause_begins.notify_one();
        }
    };
    (before_sleep, polling)
}

async fn poll_through_pauses(pause_begins: Arc<Notify>) {
    let (mut pauses, mut began) = (Pauses::default(), Instant::now());
    loop {
        pause_begins.notified().await;
        let Some(resumed) = RESUMED.take() else { continue };
        pauses.ended(resumed.duration_since(began));
        (began, pauses.is_announced) = (Instant::now(), ANNOUNCED.take());
        while RESUMED.get().is_none() && pauses.polls(began) && began.elapsed() < SHORT {
            thread::yield_now();
            pauses.yielded(began, Instant::now());
            // Tokio now looks at sockets and timers.
            yield_now().await;
        }
    }
}

/// Whether the last pauses make it worthwhile to poll.
#[derive(Default)]
struct Pauses {
    score: u32,
    is_announced: bool,
    not_before: Option<Instant>,
}

impl Pauses {
    fn ended(&mut self, length: Duration) {
        self.score = match length < SHORT {
            true => (self.score + 1).min(2 * STREAK),
            false => self.score.saturating_sub(STREAK / 2),
        };
    }

    /// Takes note that the thread has its core back `now`, in a pause that `began` then.
    fn yielded(&mut self, began: Instant, now: Instant) {
        let took = now.duration_since(began);
        if took > SLOW_YIELD {
            self.not_before = Some(now + took * BACKOFF);
        }
    }

    fn polls(&self, now: Instant) -> bool {
        (self.is_announced || self.score >= STREAK)
            && self.not_before.is_none_or(|instant| now >= instant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Through how many of a thousand pauses it polls, if their lengths in µs repeat so.
    fn polled(pattern: &[u64]) -> usize {
        let (mut pauses, now) = (Pauses::default(), Instant::now());
        let polls = |micros: &&u64| {
            let polls = pauses.polls(now);
            pauses.ended(Duration::from_micros(**micros));
            polls
        };
        pattern.iter().cycle().take(1_000).filter(polls).count()
    }

    #[test]
    fn it_polls_only_while_nearly_all_pauses_are_short() {
        assert_eq!(polled(&[100]), 992);
        assert_eq!(polled(&[&[100; 19][..], &[5_000]].concat()), 992);
        // A loop on a server across a network, and now and then a pair on a near one.
        assert_eq!(polled(&[100, 500]), 0);
        assert_eq!(polled(&[100, 100, 100, 5_000]), 0);
    }

    #[test]
    fn it_sleeps_for_a_while_after_others_have_kept_the_core() {
        for (score, is_announced) in [(STREAK, false), (0, true)] {
            let (mut pauses, began) =
                (Pauses { score, is_announced, not_before: None }, Instant::now());
            let after = |millis| began + Duration::from_millis(millis);
            pauses.yielded(began, after(1));
            assert!(pauses.polls(after(1)));
            pauses.yielded(began, after(3));
            assert_eq!([152, 153].map(|millis| pauses.polls(after(millis))), [false, true]);
        }
    }
}

//! The waiters of one process for one key, of which only the first polls the backend.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use tokio::sync::Notify;

use crate::{
    Contention, ContentionReason, Error, LockKey, Result, Runtime, Timestamp, mutex::Mutex,
    timeout_at,
};

/// A waiter looks whether the first of its line is late. For each so many arrivals and answers
/// between the two, it waits a ticket's time longer: those nearer the front look too.
const NEAR: u64 = 64;

/// The lines of a backend whose server has a queue: one for each key that this process waits for.
///
/// Every waiter takes its own place in the server's queue, and asks again when a message names it.
/// Only the first of a line also polls, which must keep the places of the whole line. So the cost
/// of waiting grows with the keys, not with the tasks.
#[derive(Debug)]
pub struct Lines {
    waiters: Mutex<BTreeMap<LockKey, State>>,
    ticket: Duration,
}

/// What the server has answered to a waiter that goes on waiting.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Standing {
    /// It has got a place, at the end of the queue.
    NewPlace(Contention),
    /// It still has its place.
    SamePlace(Contention),
    /// It could not join the queue.
    NoPlace(Contention),
    /// The call failed, and may succeed later.
    Failed(Error),
}

/// The order in a line: those that are not sure of a place, and then the others as they got theirs.
type Position = (bool, u64);

#[derive(Debug)]
struct State {
    waiters: BTreeMap<Position, Arc<Notify>>,
    /// Counts the arrivals, and orders the answers.
    count: u64,
    /// When the first polls next.
    due: Timestamp,
    latest_deadline: Timestamp,
    /// What the last poll has found, with its count.
    polled: Option<(u64, Result<Contention>)>,
}

/// One waiter in the line of its key, until this is dropped.
#[derive(Debug)]
pub struct Line<'a> {
    lines: &'a Lines,
    key: &'a LockKey,
    position: Position,
    woken: Arc<Notify>,
    /// Whether its next answer is that to a poll.
    polls: bool,
    /// Its own last answer, with its count.
    answer: Option<(u64, Result<Contention>)>,
}

impl Lines {
    /// For a server that keeps a place for `ticket` after a question. The pauses that
    /// [`Line::answered`] gets should be about a third of that at most.
    #[must_use]
    pub const fn new(ticket: Duration) -> Self {
        Self { waiters: Mutex::new(BTreeMap::new()), ticket }
    }

    /// Adds a waiter. Call this when its first question was not granted, and pass that answer to
    /// [`Line::answered`].
    pub fn join<'a>(&'a self, key: &'a LockKey, deadline: Timestamp) -> Line<'a> {
        let (mut lines, woken) = (self.waiters.lock(), Arc::new(Notify::new()));
        let state = lines.entry(key.clone()).or_insert_with(|| State {
            waiters: BTreeMap::new(),
            count: 0,
            due: Timestamp::MAX,
            latest_deadline: deadline,
            polled: None,
        });
        let position = (false, state.next());
        state.waiters.insert(position, Arc::clone(&woken));
        state.latest_deadline = state.latest_deadline.max(deadline);
        Line { lines: self, key, position, woken, polls: false, answer: None }
    }
}

impl State {
    const fn next(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    fn first(&self) -> Option<Position> {
        self.waiters.first_key_value().map(|(position, _)| *position)
    }

    /// Wakes the first, and the one that polls if the first is late.
    fn wake_front(&self) {
        self.waiters.values().take(2).for_each(|waiter| waiter.notify_one());
    }

    /// How much later than the second this waiter looks whether the first is late, in tickets.
    fn distance(&self, position: Position) -> u32 {
        let second = self.waiters.keys().nth(1).map_or(u64::MAX, |second| second.1);
        u32::try_from(position.1.saturating_sub(second) / NEAR).unwrap_or(u32::MAX)
    }
}

impl Line<'_> {
    /// Records the answer to any question of this waiter. The line polls at `ask_again`, or sooner.
    ///
    /// If a poll finds that its place was lost, the next waiter polls at once. So a lost queue is
    /// rebuilt in order, one call at a time.
    pub fn answered(&mut self, standing: Standing, ask_again: Timestamp) {
        let mut lines = self.lines.waiters.lock();
        let Some(state) = lines.get_mut(self.key) else { return };
        let (count, polled) = (state.next(), mem::take(&mut self.polls));
        let is_new = matches!(standing, Standing::NewPlace(_));
        let (position, answer) = match standing {
            Standing::NewPlace(found) => ((true, count), Ok(found)),
            Standing::SamePlace(found) => ((true, self.position.1), Ok(found)),
            Standing::NoPlace(found) => ((false, self.position.1), Ok(found)),
            Standing::Failed(error) => ((false, self.position.1), Err(error)),
        };
        state.waiters.remove(&mem::replace(&mut self.position, position));
        state.waiters.insert(position, Arc::clone(&self.woken));
        state.due = state.due.min(ask_again);
        if polled {
            let next = state.first().filter(|first| position.0 && *first != position);
            let follows = next.is_some_and(|(has_place, _)| is_new || !has_place);
            state.due = if follows { Timestamp::ORIGIN } else { ask_again };
            state.polled = Some((count, answer.clone()));
        }
        self.answer = Some((count, answer));
        state.wake_front();
    }

    /// Waits until this waiter must poll: it is the first, or the first is late. If the future is
    /// dropped before it is ready, nothing has changed.
    pub async fn turn(&mut self, runtime: &Runtime) {
        let third = self.lines.ticket / 3;
        loop {
            let until = {
                let (mut lines, now) = (self.lines.waiters.lock(), runtime.now());
                let Some(state) = lines.get_mut(self.key) else { return };
                if state.due == Timestamp::ORIGIN {
                    state.due = now;
                }
                let is_first = state.first() == Some(self.position);
                let due = if is_first { state.due } else { state.due + third };
                if now >= due {
                    // The answer sets the time of the next poll. This is in case none comes.
                    (state.due, self.polls) = (now + third, true);
                    return;
                }
                let ticket = self.lines.ticket;
                due.min(now + ticket) + ticket.saturating_mul(state.distance(self.position))
            };
            timeout_at(runtime.clock(), until, self.woken.notified()).await;
        }
    }

    /// If this waiter polls for others too: the latest deadline in the line.
    #[must_use]
    pub fn polls_until(&self) -> Option<Timestamp> {
        let lines = self.lines.waiters.lock();
        let state = lines.get(self.key).filter(|state| self.polls && state.waiters.len() > 1)?;
        Some(state.latest_deadline)
    }

    /// What was in this waiter's way, or what failed: by its own last answer, or by a later poll of
    /// its line. `None` before its first answer.
    #[must_use]
    pub fn last_answer(&self) -> Option<Result<Contention>> {
        let (lines, (count, own)) = (self.lines.waiters.lock(), self.answer.as_ref()?);
        let state = lines.get(self.key)?;
        let Some((_, polled)) = state.polled.as_ref().filter(|(later, _)| later > count) else {
            return Some(own.clone());
        };
        Some(polled.clone().map(|mut found| {
            let is_behind = self.position.0 && state.first() != Some(self.position);
            if is_behind && found.reason == ContentionReason::Lease {
                found.reason = ContentionReason::Queue;
            }
            found
        }))
    }
}

impl Drop for Line<'_> {
    fn drop(&mut self) {
        let mut lines = self.lines.waiters.lock();
        let Some(state) = lines.get_mut(self.key) else { return };
        state.waiters.remove(&self.position);
        if self.polls {
            // Its poll was granted, or has no answer: either may hold for the next one too.
            state.due = Timestamp::ORIGIN;
        }
        state.wake_front();
        if state.waiters.is_empty() {
            lines.remove(self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::poll_fn};

    use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};

    use super::*;
    use crate::{Effect, ErrorKind, VirtualClock};

    const SECOND: Duration = Duration::from_secs(1);

    struct Fixture {
        runtime: Runtime,
        clock: VirtualClock,
        lines: Lines,
        key: LockKey,
    }

    impl Fixture {
        fn new() -> Self {
            let (runtime, clock) = Runtime::manual(1);
            Self { runtime, clock, lines: Lines::new(SECOND * 3), key: LockKey::new("k").unwrap() }
        }

        /// Three waiters with places, a second after their answers.
        fn three(&self) -> Vec<Line<'_>> {
            let mut all: Vec<_> =
                (0..3).map(|_| self.lines.join(&self.key, Timestamp::MAX)).collect();
            all.iter_mut().for_each(|line| self.answer(line, Standing::NewPlace));
            assert_eq!(self.polling(&mut all), []);
            self.clock.jump_to(self.runtime.now() + SECOND);
            all
        }

        fn answer(&self, line: &mut Line<'_>, standing: fn(Contention) -> Standing) {
            let found = Contention::because(ContentionReason::Lease);
            line.answered(standing(found), self.runtime.now() + SECOND);
        }

        fn polling(&self, all: &mut [Line<'_>]) -> Vec<usize> {
            (0..all.len())
                .filter(|n| all[*n].turn(&self.runtime).now_or_never().is_some())
                .collect()
        }
    }

    #[test]
    fn only_the_first_polls_and_the_others_share_its_answer() {
        let it = Fixture::new();
        let mut all = it.three();
        assert_eq!(it.polling(&mut all), [0]);
        assert_eq!(all[0].polls_until(), Some(Timestamp::MAX));
        let away = Error::new(ErrorKind::Unavailable, Effect::None, "away");
        all[0].answered(Standing::Failed(away), it.runtime.now());
        assert!(all[2].last_answer().unwrap().is_err());
        assert_eq!(it.polling(&mut all), [0]);
        it.answer(&mut all[0], Standing::SamePlace);
        assert_eq!(all[2].last_answer().unwrap().unwrap().reason, ContentionReason::Queue);
        assert_eq!(it.polling(&mut all), []);
    }

    #[test]
    fn a_lost_queue_is_rebuilt_in_order_one_call_at_a_time() {
        let it = Fixture::new();
        let mut all = it.three();
        for next in [0, 1, 2] {
            assert_eq!(it.polling(&mut all), [next]);
            it.answer(&mut all[next], Standing::NewPlace);
        }
        assert_eq!(it.polling(&mut all), [0]);
        it.answer(&mut all[0], Standing::SamePlace);
        assert_eq!(it.polling(&mut all), []);
    }

    #[test]
    fn after_a_poll_that_was_granted_the_next_polls_at_once() {
        let it = Fixture::new();
        let mut all = it.three();
        assert_eq!(it.polling(&mut all), [0]);
        all.remove(0);
        assert_eq!(it.polling(&mut all), [0]);
        drop(all);
        assert!(it.lines.waiters.lock().is_empty());
    }

    #[test]
    fn a_long_line_wakes_few_of_its_waiters() {
        let (it, wakes) = (Fixture::new(), Cell::new(0));
        let join = |_| {
            let mut line = it.lines.join(&it.key, Timestamp::MAX);
            it.answer(&mut line, Standing::NewPlace);
            line
        };
        let mut all: Vec<_> = (0..2_000).map(join).collect();
        let (first, others) = all.split_at_mut(1);
        let counted = |line| {
            let (mut turn, wakes) = (Box::pin(Line::turn(line, &it.runtime)), &wakes);
            poll_fn(move |context| {
                wakes.set(wakes.get() + 1);
                turn.as_mut().poll(context)
            })
        };
        let mut others: FuturesUnordered<_> = others.iter_mut().map(counted).collect();
        for _ in 0..30 {
            it.clock.jump_to(it.runtime.now() + SECOND);
            assert_eq!(it.polling(first), [0]);
            it.answer(&mut first[0], Standing::SamePlace);
            assert_eq!(others.next().now_or_never(), None);
        }
        // Each is polled once when it begins.
        assert!((2_000..4_000).contains(&wakes.get()), "{wakes:?}");
    }

    #[test]
    fn one_other_polls_if_the_first_stands_still() {
        let it = Fixture::new();
        let mut all = it.three();
        assert_eq!(it.polling(&mut all[1..]), []);
        it.clock.jump_to(it.runtime.now() + SECOND);
        assert_eq!(it.polling(&mut all[1..]), [0]);
    }
}

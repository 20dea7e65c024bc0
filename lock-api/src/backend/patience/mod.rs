//! How long a backend waits for its server.
//!
//! A timeout says how long a caller waits. It does not say that the connection is dead, or that the
//! answer is worthless. So an answer is awaited for as long as the server answers anything, and its
//! callers only learn that it is *overdue*. A [probe](Patience::until_dead) tells slow from dead.

mod probing;

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::sync::Notify;

pub use self::probing::{DIAL_INTERVAL, PROBE_DELAY};
use crate::{
    Clock, Timestamp,
    time::{timeout, timeout_at},
};

/// A connection on which nothing is answered for this long counts as dead, even if no probe shows
/// that. A full server refuses probes.
pub const SILENCE: Duration = Duration::from_secs(4);

/// For how long a connection may be silent while probes show that it waits for its server.
const LONGEST_STALL: Duration = Duration::from_secs(30);

/// For how long after a late answer a server counts as slow.
const SLOW_FOR: Duration = Duration::from_secs(10);

/// Long enough for the executor to look at its sockets. When a process that was stopped goes on,
/// tokio fires its timers before it does that.
const LAST_LOOK: Duration = Duration::from_millis(1);

/// How long connecting may take by default while the server goes on answering.
const LONGEST_CONNECT: Duration = Duration::from_secs(60);

/// A timeout, which the user may have set.
#[derive(Clone, Copy, Debug)]
pub enum Timeout {
    /// It is longer for a server that is slow, but not silent.
    Default(Duration),
    /// It holds for any server.
    Set(Duration),
}

impl Timeout {
    /// Its length for a silent server.
    #[must_use]
    pub const fn get(self) -> Duration {
        let (Self::Default(timeout) | Self::Set(timeout)) = self;
        timeout
    }

    /// With this as the time for one answer: after how long a silent connection is given up.
    #[must_use]
    pub fn silence(self) -> Duration {
        SILENCE.max(self.get() * 2)
    }

    /// Into how many equal steps it is cut, so that no probe comes late.
    fn steps(self) -> u32 {
        self.get().as_nanos().div_ceil(PROBE_DELAY.as_nanos()).max(1).try_into().unwrap_or(u32::MAX)
    }

    /// Runs the steps of connecting within this timeout. By default each step has that time, since
    /// `connecting` is woken whenever the server answers.
    pub async fn connect<F: Future>(self, clock: &dyn Clock, connecting: F) -> Option<F::Output> {
        let Self::Default(step) = self else { return timeout(clock, self.get(), connecting).await };
        let (began, mut connecting) = (clock.now(), pin!(connecting));
        let woken = AtomicU64::new(began.as_nanos());
        // This set polls its future only if that was woken, and not whenever its task is.
        let mut when_woken = FuturesUnordered::from_iter([poll_fn(|context| {
            woken.store(clock.now().as_nanos(), SeqCst);
            connecting.as_mut().poll(context)
        })]);
        let due =
            || (Timestamp::from_nanos(woken.load(SeqCst)) + step).min(began + LONGEST_CONNECT);
        loop {
            match timeout_at(clock, due(), when_woken.next()).await {
                Some(connected) => return connected,
                None if clock.now() >= due() => return None,
                None => {}
            }
        }
    }
}

/// Waits for the answers on one connection.
#[derive(Debug)]
pub struct Patience {
    timeout: Timeout,
    /// The time between two looks for a missing answer.
    step: Duration,
    answers: AtomicU64,
    /// How long the last late answer has taken, or a quicker one since, in ns.
    latency: AtomicU64,
    /// How often an answer was found to be still missing.
    looks: AtomicU64,
    /// Until when the server counts as slow, in ns of the clock.
    slow_until: AtomicU64,
    /// The answers that are overdue, and those that are worth a probe.
    overdue: Gauge,
    suspects: Gauge,
    /// Until when a probe has shown that the connection waits for its server, in ns of the clock.
    stall_end: AtomicU64,
    is_dead: AtomicBool,
}

impl Patience {
    /// An answer is overdue after `timeout`.
    #[must_use]
    pub fn new(timeout: Timeout) -> Self {
        Self {
            timeout,
            step: timeout.get() / timeout.steps(),
            answers: AtomicU64::new(0),
            latency: AtomicU64::new(0),
            looks: AtomicU64::new(0),
            slow_until: AtomicU64::new(0),
            overdue: Gauge::default(),
            suspects: Gauge::default(),
            stall_end: AtomicU64::new(0),
            is_dead: AtomicBool::new(false),
        }
    }

    /// Waits for an answer. `None` if the connection is [silent](Timeout::silence), or if the
    /// answer is late and the connection `is_given_up` or was [found dead](Self::until_dead).
    pub async fn wait<F: Future>(
        &self,
        clock: &dyn Clock,
        mut answer: Pin<&mut F>,
        is_given_up: impl Fn() -> bool,
    ) -> Option<F::Output> {
        let answers = self.answers.load(SeqCst);
        let sent = clock.now();
        let latency = || clock.now().as_nanos().saturating_sub(sent.as_nanos());
        let answer = if let Some(answer) = timeout_at(clock, sent + self.step, &mut answer).await {
            // An answer that came in time must not put off the next probe.
            self.latency.fetch_min(latency(), SeqCst);
            answer
        } else {
            let answer = Box::pin(self.wait_longer(clock, answer, answers, is_given_up)).await?;
            self.latency.store(latency(), SeqCst);
            answer
        };
        self.answers.fetch_add(1, SeqCst);
        Some(answer)
    }

    /// Counts the silence in steps, so that a pause of this process counts as one.
    async fn wait_longer<F: Future>(
        &self,
        clock: &dyn Clock,
        mut answer: Pin<&mut F>,
        mut answers: u64,
        is_given_up: impl Fn() -> bool,
    ) -> Option<F::Output> {
        let mut steps = 0;
        let mut silence = Duration::ZERO;
        let mut overdue = None;
        while !is_given_up() && !self.is_dead.load(SeqCst) {
            if let Some(answer) = timeout(clock, LAST_LOOK, &mut answer).await {
                return Some(answer);
            }
            steps += 1;
            self.looks.fetch_add(1, SeqCst);
            let before = std::mem::replace(&mut answers, self.answers.load(SeqCst));
            silence = if answers == before { silence + self.step } else { Duration::ZERO };
            let is_excused = silence < LONGEST_STALL && self.is_stalled(clock.now());
            if silence >= self.timeout.silence() && !is_excused {
                break;
            }
            let is_late = steps >= self.timeout.steps();
            if is_late && overdue.is_none() && !self.makes_allowance(clock.now()) {
                overdue = Some(self.overdue.raise());
            }
            let _suspect = self.is_suspicious(silence).then(|| self.suspects.raise());
            if let Some(answer) = timeout(clock, self.step, &mut answer).await {
                if is_late {
                    self.slow_until.store((clock.now() + SLOW_FOR).as_nanos(), SeqCst);
                }
                return Some(answer);
            }
        }
        None
    }

    /// Whether an answer has lately come after its time.
    #[must_use]
    pub fn is_slow(&self, now: Timestamp) -> bool {
        now.as_nanos() < self.slow_until.load(SeqCst)
    }

    /// Records that the connection has broken. Its error may have come late, but was no answer: the
    /// kernel gives up on a host that is lost, and not on a slow one.
    pub fn note_broken(&self) {
        self.slow_until.store(0, SeqCst);
        self.note_latency(Duration::ZERO);
    }

    /// Otherwise no try on a slow server would ever get its answer.
    fn makes_allowance(&self, now: Timestamp) -> bool {
        matches!(self.timeout, Timeout::Default(_)) && self.is_slow(now)
    }

    /// Waits until an answer is overdue. That takes no timer, so every caller can afford it.
    pub async fn overdue(&self) {
        self.overdue.raised().await;
    }

    /// A number that grows at least once in each timeout while an answer is awaited, unless the
    /// executor stands still.
    #[must_use]
    pub fn signs_of_life(&self) -> u64 {
        self.answers.load(SeqCst) + self.looks.load(SeqCst)
    }
}

/// Counts the answers that are in some state.
#[derive(Debug, Default)]
struct Gauge {
    count: AtomicUsize,
    rise: Notify,
}

impl Gauge {
    /// Counts one more, until the returned value is dropped.
    fn raise(&self) -> Raised<'_> {
        self.count.fetch_add(1, SeqCst);
        self.rise.notify_waiters();
        Raised(self)
    }

    /// Waits until it counts any.
    async fn raised(&self) {
        loop {
            let rise = self.rise.notified();
            if self.count.load(SeqCst) > 0 {
                return;
            }
            rise.await;
        }
    }
}

struct Raised<'a>(&'a Gauge);

impl Drop for Raised<'_> {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::{FutureExt as _, future::join_all};

    use super::*;
    use crate::{Runtime, time::sleep};

    const STEP: Duration = Duration::from_millis(500);

    /// Whether the answer came, whether it was overdue, and after how many whole seconds the wait
    /// ended.
    async fn wait(patience: &Patience, runtime: &Runtime, takes: Duration) -> (bool, bool, u64) {
        let (began, mut was_overdue) = (runtime.now(), false);
        let watching = patience.overdue().map(|()| was_overdue = true).then(|()| pending::<()>());
        let answer = pin!(runtime.sleep(takes));
        let waiting = patience.wait(runtime.clock(), answer, || false);
        let came = tokio::select! { answer = waiting => answer.is_some(), () = watching => false };
        (came, was_overdue, runtime.now().since(began).as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_comes_and_only_a_default_timeout_makes_allowance_for_it() {
        for (timeout, overdue_again) in
            [(Timeout::Default(STEP), false), (Timeout::Set(STEP), true)]
        {
            let (patience, runtime) = (Patience::new(timeout), Runtime::tokio());
            assert_eq!(wait(&patience, &runtime, STEP / 2).await, (true, false, 0));
            assert_eq!(wait(&patience, &runtime, STEP * 6).await, (true, true, 3));
            assert_eq!(wait(&patience, &runtime, STEP * 6).await, (true, overdue_again, 3));
            runtime.sleep(SLOW_FOR).await;
            assert_eq!(wait(&patience, &runtime, STEP * 100).await, (false, true, 4));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_not_silent_while_other_answers_come() {
        let (patience, runtime) = (Patience::new(Timeout::Set(STEP)), Runtime::tokio());
        let waits = [3, 6, 9, 20].map(|it| wait(&patience, &runtime, Duration::from_secs(it)));
        let came: Vec<_> = join_all(waits).await.into_iter().map(|it| (it.0, it.2)).collect();
        assert_eq!(came, [(true, 3), (true, 6), (true, 9), (false, 13)]);
    }

    #[tokio::test(start_paused = true)]
    async fn by_default_each_step_of_connecting_has_the_whole_timeout() {
        let runtime = Runtime::tokio();
        let connect = async |timeout: Timeout, steps, each| {
            let connecting = async {
                for _ in 0..steps {
                    sleep(runtime.clock(), each).await;
                }
            };
            timeout.connect(runtime.clock(), connecting).await.is_some()
        };
        assert!(connect(Timeout::Default(STEP), 10, STEP / 2).await);
        assert!(!connect(Timeout::Default(STEP), 1, STEP * 3 / 2).await);
        assert!(!connect(Timeout::Default(STEP), 1_000, STEP / 2).await);
        assert!(!connect(Timeout::Set(STEP), 3, STEP / 2).await);
    }
}

//! The failure detector, which tells a dead connection from a slow server.
//!
//! A timeout only limits how long a caller waits. It does not show that the connection is dead, or
//! that a late response is worthless. So a response is awaited for as long as the server responds
//! to anything, and callers only learn that it is *overdue*. A [probe](FailureDetector::until_dead)
//! decides whether to replace the connection.

mod gauge;
mod probing;
mod timeout;

use std::{mem, pin::Pin, sync::Weak, time::Duration};

use self::{gauge::Gauge, probing::Diagnosis};
pub use self::{
    probing::{DIAL_INTERVAL, PROBE_DELAY, PROMPT_REACTION, wait_for_late_response},
    timeout::Timeout,
};
use leasehold::{
    __internal::{Mutex, stalled_attempt, timeout},
    Clock, Timestamp, timeout_at,
};

/// A connection without any response for this long counts as dead, unless its server is known to be
/// stalled. Probes alone are not enough, since a server at its connection limit rejects them.
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a connection may be silent while knocks or probes show that its server is stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a server counts as slow after a late response.
const SLOW_PERIOD: Duration = Duration::from_secs(10);

/// Long enough for the executor to poll its sockets. When a stopped process resumes, tokio fires
/// its timers first.
const IO_POLL_DELAY: Duration = Duration::from_millis(1);

/// A response that takes longer shows that the server is slow for new connections too. Otherwise a
/// probe would have replaced the connection by then.
const SLOW_SERVER_LATENCY: Duration = Duration::from_secs(1);

/// The leases of a process. While it holds any, it must detect a replaced server immediately.
pub trait HeldLeases: Send + Sync {
    /// Whether the process holds a lease that it received less than `age` ago.
    fn has_newer_than(&self, age: Duration) -> bool;
}

/// Waits for the responses on one connection, and decides when that connection is dead.
#[derive(Debug)]
pub struct FailureDetector {
    timeout: Timeout,
    /// The interval between checks for a missing response.
    step: Duration,
    held_leases: Option<Weak<dyn HeldLeases>>,
    /// Extra time for the reaction to a knock.
    knock_allowance: Duration,
    earlier_round_trip: Option<Duration>,
    state: Mutex<State>,
    /// Counts the responses that are so late that their callers may time out.
    overdue: Gauge,
    /// Counts the responses that are so late that the connection must be probed.
    suspects: Gauge,
}

/// The observations about one connection.
#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// How many responses have arrived.
    responses: u64,
    /// How often a response was found to be still missing.
    checks: u64,
    /// The latency of the last late response, or of a faster response or knock since.
    latency: Duration,
    /// The lowest latency so far.
    round_trip: Option<Duration>,
    max_latency: Duration,
    /// Until when the server counts as slow.
    slow_until: Timestamp,
    /// When the last command was sent whose response was [certainly slow](SLOW_SERVER_LATENCY).
    slow_at: Timestamp,
    /// Whether connection setup is complete, so that the connection is worth keeping through a
    /// stall.
    is_established: bool,
    /// See [`FailureDetector::count_stalls`].
    counts_stalls: bool,
    diagnosis: Diagnosis,
}

impl State {
    /// Whether the server may be the cause of a silence, so that the connection is kept.
    fn excuses_silence(&self, now: Timestamp) -> bool {
        match self.diagnosis {
            Diagnosis::ServerIsSilent => self.is_established,
            Diagnosis::KnockAcknowledged { until } | Diagnosis::WaitsForServer { until } => {
                now < until
            }
            Diagnosis::None | Diagnosis::Dead => false,
        }
    }
}

impl FailureDetector {
    /// Creates a detector for which a response is overdue after `timeout`.
    #[must_use]
    pub fn new(timeout: Timeout) -> Self {
        Self {
            timeout,
            step: timeout.get() / timeout.steps(),
            held_leases: None,
            knock_allowance: Duration::ZERO,
            earlier_round_trip: None,
            state: Mutex::default(),
            overdue: Gauge::default(),
            suspects: Gauge::default(),
        }
    }

    /// Probes without delay while the process holds a lease that is newer than the last slow
    /// response. A slow response normally postpones the next probe, but the first promise may apply
    /// to such a lease.
    #[must_use]
    pub fn with_held_leases(self, held_leases: Weak<dyn HeldLeases>) -> Self {
        Self { held_leases: Some(held_leases), ..self }
    }

    /// Raises the [knock limit](Self::knock_limit) by the time that a proxy may need to connect.
    #[must_use]
    pub fn with_knock_allowance(self, knock_allowance: Duration) -> Self {
        Self { knock_allowance, ..self }
    }

    /// Bases the [knock limit](Self::knock_limit) on an earlier connection until this one is
    /// established. After a slow handshake, a busy server would otherwise look like a distant one,
    /// and get probes from a whole fleet.
    #[must_use]
    pub fn with_earlier_round_trip(self, earlier_round_trip: Option<Duration>) -> Self {
        Self { earlier_round_trip, ..self }
    }

    /// Waits for a response. `None` if the connection is [silent](Timeout::silence), or if the
    /// response is late and the connection `is_given_up` or was [found dead](Self::until_dead).
    pub async fn wait<F: Future>(
        &self,
        clock: &dyn Clock,
        mut response: Pin<&mut F>,
        is_given_up: impl Fn() -> bool,
    ) -> Option<F::Output> {
        let responses = self.state().responses;
        let sent = clock.now();

        let response =
            if let Some(response) = timeout_at(clock, sent + self.step, &mut response).await {
                response
            } else {
                let response =
                    Box::pin(self.wait_longer(clock, response, responses, is_given_up)).await?;
                self.note_late_response(sent, clock.now());
                response
            };

        self.note_response(clock.now().since(sent));
        Some(response)
    }

    /// Waits for a response that has not come within the first step. The silence is counted in
    /// steps, so that a pause of this process counts as one step, however long it is.
    async fn wait_longer<F: Future>(
        &self,
        clock: &dyn Clock,
        mut response: Pin<&mut F>,
        mut responses: u64,
        is_given_up: impl Fn() -> bool,
    ) -> Option<F::Output> {
        let limit = self.timeout.silence();
        let mut steps = 0;
        let mut silence = Duration::ZERO;
        let mut overdue = None;

        while !is_given_up() && self.state().diagnosis != Diagnosis::Dead {
            if let Some(response) = timeout(clock, IO_POLL_DELAY, &mut response).await {
                return Some(response);
            }
            steps += 1;
            self.state.lock().checks += 1;

            // The response to any other command ends the silence too.
            let state = self.state();
            let before = mem::replace(&mut responses, state.responses);
            silence = if responses == before { silence + self.step } else { Duration::ZERO };
            let is_excused = silence < STALL_TIMEOUT && state.excuses_silence(clock.now());
            if silence >= limit && !is_excused {
                break;
            }

            // Only the step that completes a multiple of the limit counts.
            let completes_limit = silence.as_nanos() % limit.as_nanos() < self.step.as_nanos();
            if state.counts_stalls && silence >= limit && completes_limit {
                stalled_attempt(silence);
            }

            // The connection to a silent server is kept beyond the limit, but no caller waits for
            // longer because of that.
            let is_late = steps >= self.timeout.steps();
            let is_unresponsive = silence >= limit && state.diagnosis == Diagnosis::ServerIsSilent;
            if is_unresponsive || (is_late && !self.extends_timeout(clock.now())) {
                overdue.get_or_insert_with(|| self.overdue.raise());
            }

            // However slow its server has been, a connection is probed before it is abandoned.
            let is_suspect = self.is_suspicious(silence)
                || silence + self.step >= limit
                || self.has_new_lease(clock.now());
            let _suspect = is_suspect.then(|| self.suspects.raise());

            if let Some(response) = timeout(clock, self.step, &mut response).await {
                if is_late {
                    let slow_until = clock.now() + SLOW_PERIOD;
                    self.state.lock().slow_until = slow_until;
                }
                return Some(response);
            }
        }
        None
    }

    fn state(&self) -> State {
        *self.state.lock()
    }

    /// Whether this process holds a lease that it received after the server was last slow.
    fn has_new_lease(&self, now: Timestamp) -> bool {
        let age = now.since(self.state().slow_at);
        self.held_leases
            .as_ref()
            .and_then(Weak::upgrade)
            .is_some_and(|held_leases| held_leases.has_newer_than(age))
    }

    fn note_late_response(&self, sent: Timestamp, now: Timestamp) {
        let mut state = self.state.lock();
        state.latency = now.since(sent);
        if state.latency > SLOW_SERVER_LATENCY {
            state.slow_at = sent;
        }
    }

    /// Records a response. It only lowers the latency here, since a response that came in time must
    /// not postpone the next probe.
    fn note_response(&self, took: Duration) {
        let mut state = self.state.lock();
        state.responses += 1;
        state.latency = state.latency.min(took);
        state.round_trip = Some(state.round_trip.map_or(took, |quickest| quickest.min(took)));
        state.max_latency = state.max_latency.max(took);
        state.diagnosis.change_to(Diagnosis::None);
    }

    /// Records the latency of a response that [`wait`](Self::wait) has not seen, such as one during
    /// authentication.
    pub fn note_latency(&self, latency: Duration) {
        self.state.lock().latency = latency;
    }

    /// Records that connection setup is complete. Until then, a server that ignores knocks is
    /// abandoned after the usual silence, since the next attempt may find its successor.
    pub fn note_established(&self) {
        self.state.lock().is_established = true;
    }

    /// Counts a failed attempt for each [silence](Timeout::silence) through which the connection is
    /// kept. Call this for a connection on which locks depend: while its server accepts connections
    /// but holds back writes, neither a wait nor a reconnect fails.
    pub fn count_stalls(&self) {
        self.state.lock().counts_stalls = true;
    }

    /// Records that the connection has broken. A late I/O error is not a slow response: the kernel
    /// times out on a lost host, not on a slow one.
    pub fn note_broken(&self) {
        let mut state = self.state.lock();
        state.slow_until = Timestamp::ORIGIN;
        state.latency = Duration::ZERO;
    }

    /// The lowest latency so far. Before the first response, that of a step of connection setup.
    #[must_use]
    pub fn round_trip(&self) -> Duration {
        let state = self.state();
        state.round_trip.unwrap_or(state.latency)
    }

    /// The highest latency that [`wait`](Self::wait) has seen, which excludes the handshake.
    #[must_use]
    pub fn max_latency(&self) -> Duration {
        self.state().max_latency
    }

    /// Whether a recent response arrived after the timeout.
    #[must_use]
    pub fn is_slow(&self, now: Timestamp) -> bool {
        now < self.state().slow_until
    }

    /// Whether callers wait beyond the timeout, because it is the default and the server is slow.
    /// Without that allowance, every attempt on such a server would give up before its response.
    fn extends_timeout(&self, now: Timestamp) -> bool {
        matches!(self.timeout, Timeout::Default(_)) && self.is_slow(now)
    }

    /// Waits until a response is overdue. This needs no timer, so it is cheap for every caller.
    pub async fn overdue(&self) {
        self.overdue.raised().await;
    }

    /// A counter that increases at least once per timeout while a response is pending, unless the
    /// executor is stalled.
    #[must_use]
    pub fn signs_of_life(&self) -> u64 {
        let state = self.state();
        state.responses + state.checks
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, pin::pin};

    use futures::{FutureExt as _, future::join_all};
    use leasehold::{Runtime, sleep};

    use super::*;

    const STEP: Duration = Duration::from_millis(500);

    /// Waits for a response with this latency. Returns whether it arrived, whether it was overdue,
    /// and the duration of the wait in whole seconds.
    async fn wait(
        detector: &FailureDetector,
        runtime: &Runtime,
        latency: Duration,
    ) -> (bool, bool, u64) {
        let began = runtime.now();
        let mut was_overdue = false;
        let watching = detector.overdue().map(|()| was_overdue = true).then(|()| pending::<()>());
        let response = pin!(runtime.sleep(latency));
        let waiting = detector.wait(runtime.clock(), response, || false);

        let responded =
            tokio::select! { response = waiting => response.is_some(), () = watching => false };
        (responded, was_overdue, runtime.now().since(began).as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_response_extends_only_the_default_timeout() {
        for (timeout, overdue_again) in
            [(Timeout::Default(STEP), false), (Timeout::Set(STEP), true)]
        {
            let detector = FailureDetector::new(timeout);
            let runtime = Runtime::tokio();

            assert_eq!(wait(&detector, &runtime, STEP / 2).await, (true, false, 0));
            assert_eq!(wait(&detector, &runtime, STEP * 6).await, (true, true, 3));

            // The server now counts as slow.
            assert_eq!(wait(&detector, &runtime, STEP * 6).await, (true, overdue_again, 3));

            // Once it no longer does, the wait ends at the silence timeout.
            runtime.sleep(SLOW_PERIOD).await;
            assert_eq!(wait(&detector, &runtime, STEP * 100).await, (false, true, 4));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn other_responses_reset_the_silence_timeout() {
        let detector = FailureDetector::new(Timeout::Set(STEP));
        let runtime = Runtime::tokio();

        // The last wait ends 4 s after the response at 9 s.
        let waits =
            [3, 6, 9, 20].map(|latency| wait(&detector, &runtime, Duration::from_secs(latency)));
        let outcomes: Vec<_> = join_all(waits)
            .await
            .into_iter()
            .map(|(responded, _, seconds)| (responded, seconds))
            .collect();
        assert_eq!(outcomes, [(true, 3), (true, 6), (true, 9), (false, 13)]);
    }

    #[tokio::test(start_paused = true)]
    async fn default_connect_timeout_applies_to_each_step() {
        let runtime = Runtime::tokio();
        let connect = async |timeout: Timeout, steps, step_time| {
            let connecting = async {
                for _ in 0..steps {
                    sleep(runtime.clock(), step_time).await;
                }
            };
            timeout.connect(runtime.clock(), connecting).await.is_some()
        };

        assert!(connect(Timeout::Default(STEP), 10, STEP / 2).await);
        assert!(!connect(Timeout::Default(STEP), 1, STEP * 3 / 2).await);
        // The total time is still limited.
        assert!(!connect(Timeout::Default(STEP), 1_000, STEP / 2).await);
        assert!(!connect(Timeout::Set(STEP), 3, STEP / 2).await);
    }
}

//! Distinguishes a dead connection from a slow server. A timeout alone can't, so the server is
//! probed on a second connection.
//!
//! Such a *probe* costs the server a handshake. Where a stalled server would have to make all those
//! handshakes afterwards, the probe begins with a *knock*, which costs next to nothing.
//!
//! What they show is kept as the connection's [`Diagnosis`]:
//!
//! ```text
//! None ── knock sent ──> ServerIsSilent ── knock gets a response ──> KnockAcknowledged
//!
//! any ── a probe finds the command still waiting in the server ──> WaitsForServer
//! any ── a probe gets the response that this connection lacks ───> Dead, which is final
//! any ── a response arrives, or none is late any more ───────────> None
//! ```
//!
//! A knock during `WaitsForServer` also leads to `ServerIsSilent`. The three states between `None`
//! and `Dead` blame the server, so the connection may be kept beyond its silence timeout.
//!
//! Four times are measured:
//!
//! - *Silence*: for how long this connection has had no response.
//! - *Latency*: what its responses have recently taken. A much longer silence starts a probe.
//! - *Round trip*: the lowest latency so far, which stands for the server's distance.
//! - *Reaction*: how long the server took to react to a knock. If its distance does not explain
//!   that, the server is busy, and is spared the handshake.

use std::{future::pending, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use leasehold::{__internal::timeout, Clock, Timestamp, sleep, timeout_at};

use super::FailureDetector;

/// A connection that was prompt so far is probed after this silence, or after a shorter timeout.
pub const PROBE_DELAY: Duration = Duration::from_millis(500);

/// The interval between connection attempts while the server does not respond. The address may lead
/// to another server by then, which an earlier attempt never reaches.
pub const DIAL_INTERVAL: Duration = Duration::from_secs(1);

/// A server that reacts to a knock later than this, beyond what its distance explains, is busy.
/// Handshakes would further delay the responses on its other connections.
pub const PROMPT_REACTION: Duration = Duration::from_millis(100);

/// The maximum number of concurrent probes for one connection.
const MAX_PROBES: usize = 4;

/// A silence is worth a probe if it lasts this many times the recent latency.
const SUSPICION_FACTOR: u32 = 3;

/// The shortest [`wait_for_late_response`]. The longest is a [`DIAL_INTERVAL`].
const MIN_LATE_RESPONSE_WAIT: Duration = Duration::from_millis(50);

/// After a stall, Redis rejects the knocks first, and replies to commands only when it has run its
/// whole backlog. For this long after a knock, only a probe can end a connection.
const CATCH_UP_TIME: Duration = Duration::from_secs(3);

/// What knocks and probes have shown since the last response on a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Diagnosis {
    #[default]
    None,
    /// No knock gets a response, so a new connection would do no better than this one.
    ServerIsSilent,
    /// A knock got a response, and this connection has stayed silent. Its server may still be
    /// catching up with a stall.
    KnockAcknowledged { until: Timestamp },
    /// A probe has shown that the server is delaying or still executing this connection's command.
    WaitsForServer { until: Timestamp },
    /// A probe has received the response that this connection should have received first. That is
    /// final.
    Dead,
}

impl Diagnosis {
    pub(super) fn change_to(&mut self, next: Self) {
        if *self != Self::Dead {
            *self = next;
        }
    }
}

/// Gives a silent connection about this much `more` time after a new one got a response. A server
/// that resumes after a stall responds to both at about the same time, in any order.
pub async fn wait_for_late_response(clock: &dyn Clock, more: Duration) {
    sleep(clock, more.clamp(MIN_LATE_RESPONSE_WAIT, DIAL_INTERVAL)).await;
}

impl FailureDetector {
    /// Ends when a probe has shown that the connection is dead. Run it beside the calls of
    /// [`wait`](Self::wait), for as long as the connection is used. It costs nothing while
    /// responses come as promptly as before.
    ///
    /// `probe` dials another connection. If the server's response there shows that this connection
    /// should have had its response too, it calls [`wait_for_late_response`] and returns `true`. It
    /// returns `false` if it can't tell. When it sees that this connection waits for the server, it
    /// calls [`note_stall`](Self::note_stall).
    pub async fn until_dead<P>(&self, clock: &dyn Clock, probe: impl Fn() -> P + Send + Sync)
    where
        P: Future<Output = bool> + Send,
    {
        loop {
            self.suspects.raised().await;
            if Box::pin(self.examine(clock, &probe)).await {
                return self.diagnose(Diagnosis::Dead);
            }
            self.diagnose(Diagnosis::None);

            // The other pending waits notice only at their next step that the silence has ended.
            sleep(clock, self.step).await;
        }
    }

    /// Probes the server repeatedly. Returns `true` once a probe shows that the connection is dead,
    /// or `false` once no response is suspiciously late.
    async fn examine<P>(&self, clock: &dyn Clock, probe: &(impl Fn() -> P + Sync)) -> bool
    where
        P: Future<Output = bool> + Send,
    {
        let responses_before = self.state().responses;
        let is_silent = || self.state().responses == responses_before;
        let mut probes = FuturesUnordered::new();
        let mut next_dial = clock.now();

        loop {
            let now = clock.now();
            if now >= next_dial && !self.is_stalled(now) {
                if probes.len() == MAX_PROBES {
                    probes.clear();
                }
                next_dial = now + DIAL_INTERVAL;
                // A probe that can't tell never completes, so any completed probe is a proof.
                probes.push(async move {
                    if !probe().await {
                        pending::<()>().await;
                    }
                });
            }

            let proof = async {
                if probes.next().await.is_none() {
                    pending::<()>().await;
                }
            };
            if timeout_at(clock, now + PROBE_DELAY / 2, proof).await.is_some() {
                // After a pause of this process, the response may still be in the socket's buffer.
                sleep(clock, super::IO_POLL_DELAY).await;
                return is_silent();
            }

            // Stop if a response has arrived, or if no pending wait asks for a probe any more.
            if !is_silent() || timeout(clock, self.step, self.suspects.raised()).await.is_none() {
                return false;
            }
        }
    }

    /// The first step of a probe: awaits `knock`, which takes two round trips and yields the
    /// server's reaction time, and then waits for a third. Returns whether the reaction was prompt
    /// and this connection is still silent, which justifies a handshake.
    pub async fn await_knock(
        &self,
        clock: &dyn Clock,
        knock: impl Future<Output = Duration> + Send,
    ) -> bool {
        let began = clock.now();
        let responses_before = {
            let mut state = self.state.lock();
            if !matches!(state.diagnosis, Diagnosis::KnockAcknowledged { .. }) {
                state.diagnosis.change_to(Diagnosis::ServerIsSilent);
            }
            state.responses
        };

        let reaction = knock.await;
        wait_for_late_response(clock, clock.now().since(began) / 2).await;

        // On a connection that was slow before, a late response to a knock is no sign of a stall.
        let was_prompt = self.is_suspicious(CATCH_UP_TIME / 2);
        let until = clock.now() + if was_prompt { CATCH_UP_TIME } else { Duration::ZERO };
        let limit = self.knock_limit();

        let mut state = self.state.lock();
        state.latency = state.latency.min(reaction);
        let is_silent = state.responses == responses_before;
        if is_silent && state.diagnosis == Diagnosis::ServerIsSilent {
            state.diagnosis = Diagnosis::KnockAcknowledged { until };
        }

        is_silent && reaction <= limit
    }

    /// The slowest reaction to a knock with which the server does not count as busy.
    #[must_use]
    pub fn knock_limit(&self) -> Duration {
        let earlier = self.earlier_round_trip.filter(|_| !self.state().is_established);
        let round_trip = self.round_trip().min(earlier.unwrap_or(Duration::MAX));
        PROMPT_REACTION + self.knock_allowance + round_trip * 2
    }

    /// Whether the server responds to neither this connection nor a knock.
    #[must_use]
    pub fn is_server_silent(&self) -> bool {
        self.state().diagnosis == Diagnosis::ServerIsSilent
    }

    /// Records that the server has responded to a probe, but has not finished this connection's
    /// command. For a [`DIAL_INTERVAL`], no further probe starts, and silence does not end the
    /// wait.
    pub fn note_stall(&self, now: Timestamp) {
        self.diagnose(Diagnosis::WaitsForServer { until: now + DIAL_INTERVAL });
    }

    /// Whether a recent probe has shown that the server is still busy with this connection's
    /// command.
    #[must_use]
    pub fn is_stalled(&self, now: Timestamp) -> bool {
        matches!(self.state().diagnosis, Diagnosis::WaitsForServer { until } if now < until)
    }

    fn diagnose(&self, diagnosis: Diagnosis) {
        self.state.lock().diagnosis.change_to(diagnosis);
    }

    /// Whether such a silence is unusual for this connection.
    #[must_use]
    pub fn is_suspicious(&self, silence: Duration) -> bool {
        silence > self.state().latency * SUSPICION_FACTOR
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        sync::{
            Arc,
            atomic::{AtomicU32, Ordering::SeqCst},
        },
    };

    use futures::FutureExt as _;
    use leasehold::Runtime;

    use super::{
        super::{HeldLeases, Timeout},
        *,
    };

    const SECOND: Duration = Duration::from_secs(1);
    const NEVER: Duration = Duration::from_hours(1);
    const DEFAULT: Timeout = Timeout::Default(PROBE_DELAY);

    /// Waits for a response with this latency. Returns whether it arrived, the duration of the wait
    /// in tenths of a second, and the number of probes. `probe` receives the index of each.
    async fn wait<P: Future<Output = bool> + Send>(
        detector: &FailureDetector,
        latency: Duration,
        probe: impl Fn(u32) -> P + Send + Sync,
    ) -> (bool, u128, u32) {
        let runtime = Runtime::tokio();
        let began = runtime.now();
        let probes = AtomicU32::new(0);
        let response = pin!(runtime.sleep(latency));

        let responded = tokio::select! {
            response = detector.wait(runtime.clock(), response, || false) => response.is_some(),
            () = detector.until_dead(runtime.clock(), || probe(probes.fetch_add(1, SeqCst))) => false,
        };
        (responded, runtime.now().since(began).as_millis() / 100, probes.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn dead_connection_is_detected_within_the_probe_delay() {
        for (timeout, tenths) in
            [(DEFAULT, 5), (Timeout::Set(SECOND * 9), 5), (Timeout::Set(SECOND / 5), 2)]
        {
            assert_eq!(
                wait(&FailureDetector::new(timeout), NEVER, |_| async { true }).await,
                (false, tenths, 1)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_response_delays_probes_unless_a_lease_is_newer() {
        struct ReceivedAgo(Duration);

        impl HeldLeases for ReceivedAgo {
            fn has_newer_than(&self, age: Duration) -> bool {
                self.0 < age
            }
        }

        for (age, tenths) in [(Duration::ZERO, 5), (NEVER, 35)] {
            let held_leases: Arc<dyn HeldLeases> = Arc::new(ReceivedAgo(age));
            let detector =
                FailureDetector::new(DEFAULT).with_held_leases(Arc::downgrade(&held_leases));
            wait(&detector, SECOND * 2, |_| pending()).await;

            assert_eq!(wait(&detector, NEVER, |_| async { true }).await, (false, tenths, 1));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hung_server_is_probed_every_second_until_replaced() {
        let probe = |number| async move { number == 2 || pending().await };
        assert_eq!(wait(&FailureDetector::new(DEFAULT), NEVER, probe).await, (false, 25, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_timeout_applies_if_probes_are_rejected() {
        assert_eq!(
            wait(&FailureDetector::new(DEFAULT), NEVER, |_| async { false }).await,
            (false, 40, 4)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connection_is_kept_only_while_knocks_are_ignored() {
        for latency in [Duration::ZERO, SECOND * 3] {
            for (knock, tenths) in [(NEVER, 300), (SECOND / 10, 40)] {
                // This runtime's clock starts now, like that of `wait`.
                let runtime = &Runtime::tokio();
                let detector = &FailureDetector::new(DEFAULT);
                detector.note_established();
                detector.note_latency(latency);

                let rejected_probe = |_| async move {
                    detector
                        .await_knock(runtime.clock(), runtime.sleep(knock).map(|()| knock))
                        .await;
                    false
                };
                assert_eq!(wait(detector, NEVER, rejected_probe).await.1, tenths);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn server_gets_time_to_catch_up_after_a_long_stall() {
        let runtime = Runtime::tokio();
        let detector = FailureDetector::new(DEFAULT);
        detector.note_established();

        let stall_end = runtime.now() + SECOND * 15;
        let probe = |_| async {
            detector
                .await_knock(runtime.clock(), runtime.sleep_until(stall_end).map(|()| SECOND))
                .await;
            pending().await
        };

        assert!(wait(&detector, SECOND * 17, probe).await.0);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_knock_prevents_a_probe_unless_the_server_is_distant() {
        let runtime = Runtime::tokio();
        for (round_trip, is_probed) in [(Duration::ZERO, false), (SECOND / 4, true)] {
            let detector = FailureDetector::new(DEFAULT);
            wait(&detector, round_trip, |_| pending()).await;

            let knock = async { SECOND / 4 };
            assert_eq!(detector.await_knock(runtime.clock(), knock).await, is_probed);
        }
    }

    #[test]
    fn knock_limit_ignores_a_slow_handshake_until_established() {
        let detector = FailureDetector::new(DEFAULT).with_earlier_round_trip(Some(SECOND / 100));
        detector.note_latency(SECOND);
        assert_eq!(detector.knock_limit(), PROMPT_REACTION + SECOND / 50);

        detector.note_established();
        assert_eq!(detector.knock_limit(), PROMPT_REACTION + SECOND * 2);
    }

    #[tokio::test(start_paused = true)]
    async fn knock_allowance_raises_the_limit_but_not_the_latency() {
        let runtime = Runtime::tokio();
        for (reaction, is_probed) in [(SECOND / 2, true), (SECOND, false)] {
            let detector = FailureDetector::new(DEFAULT).with_knock_allowance(SECOND / 2);
            wait(&detector, Duration::ZERO, |_| pending()).await;
            detector.note_latency(SECOND * 2);

            assert_eq!(detector.await_knock(runtime.clock(), async { reaction }).await, is_probed);
            assert_eq!(detector.state().latency, reaction);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn response_becomes_overdue_if_a_slow_server_goes_silent() {
        let runtime = Runtime::tokio();
        let detector = FailureDetector::new(DEFAULT);
        let knock = |_| detector.await_knock(runtime.clock(), pending());

        assert_eq!(wait(&detector, NEVER, knock).await.1, 40, "4 s during connection setup");

        // A late response marks the server as slow.
        detector.note_established();
        wait(&detector, SECOND, knock).await;

        let began = runtime.now();
        tokio::select! {
            _ = wait(&detector, NEVER, knock) => panic!("the response was never overdue"),
            () = detector.overdue() => assert_eq!(runtime.now().since(began).as_secs(), 4),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn server_is_probed_only_when_its_latency_rises() {
        let detector = FailureDetector::new(DEFAULT);

        // Only the first slow response triggers probes.
        assert_eq!(wait(&detector, SECOND * 3, |_| pending()).await, (true, 30, 3));
        assert_eq!(wait(&detector, SECOND * 3, |_| pending()).await, (true, 30, 0));

        // After fast responses, silence is suspicious again.
        assert_eq!(wait(&detector, Duration::ZERO, |_| pending()).await, (true, 0, 0));
        assert_eq!(wait(&detector, SECOND * 2 / 5, |_| pending()).await, (true, 4, 0));
        assert_eq!(wait(&detector, NEVER, |_| async { true }).await, (false, 5, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_connection_is_kept_with_a_single_probe() {
        let runtime = &Runtime::tokio();
        for (latency, expected) in [(SECOND * 20, (true, 200, 1)), (NEVER, (false, 300, 1))] {
            let detector = &FailureDetector::new(DEFAULT);
            let probe = |_| async move {
                loop {
                    detector.note_stall(runtime.now());
                    runtime.sleep(PROBE_DELAY).await;
                }
            };

            assert_eq!(wait(detector, latency, probe).await, expected);
        }
    }
}

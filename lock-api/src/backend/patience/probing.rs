//! Tells a dead connection from a slow server. Time alone can't, so a second connection is asked.

use std::{future::pending, sync::atomic::Ordering::SeqCst, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};

use super::Patience;
use crate::{
    Clock, Timestamp,
    time::{sleep, timeout, timeout_at},
};

/// A connection that was prompt so far is probed after this silence, or after a shorter timeout.
pub const PROBE_DELAY: Duration = Duration::from_millis(500);

/// The time between two dials while nothing answers. The address may lead to another server by
/// then, which an earlier dial never reaches.
pub const DIAL_INTERVAL: Duration = Duration::from_secs(1);

/// How many probes of a connection are under way at most.
const MAX_PROBES: usize = 4;

/// A silence is worth a probe if it is so many times as long as answers have lately taken.
const SUSPICION_FACTOR: u32 = 3;

/// A server that goes on after a stall answers both connections at about the same time. So the old
/// one gets as long again as the probe has taken, but at least this, and at most a dial's interval.
const MIN_RESPITE: Duration = Duration::from_millis(50);

impl Patience {
    /// Ends when a probe has shown that the connection is dead. Run it beside the calls of
    /// [`wait`](Self::wait), for as long as the connection is used. It costs nothing while answers
    /// come as promptly as before.
    ///
    /// `probe` dials another connection. It returns `true` if the server's answer there shows that
    /// this connection should have had its answer too, and `false` if it can't tell. While it sees
    /// that this connection waits for the server, it goes on, and calls
    /// [`note_stall`](Self::note_stall).
    pub async fn until_dead<P>(&self, clock: &dyn Clock, probe: impl Fn() -> P + Send + Sync)
    where
        P: Future<Output = bool> + Send,
    {
        loop {
            self.suspects.raised().await;
            if Box::pin(self.examine(clock, &probe)).await {
                return self.is_dead.store(true, SeqCst);
            }
            // The other waits see only with their next step that the silence has ended.
            sleep(clock, self.step).await;
        }
    }

    /// Probes until that shows the connection to be dead, which gives `true`, or until no answer is
    /// suspiciously late any more.
    async fn examine<P>(&self, clock: &dyn Clock, probe: &(impl Fn() -> P + Sync)) -> bool
    where
        P: Future<Output = bool> + Send,
    {
        let answers = self.answers.load(SeqCst);
        let is_silent = || self.answers.load(SeqCst) == answers;
        let mut probes = FuturesUnordered::new();
        let mut next_dial = clock.now();
        loop {
            let now = clock.now();
            if now >= next_dial && !self.is_stalled(now) {
                if probes.len() == MAX_PROBES {
                    probes.clear();
                }
                next_dial = now + DIAL_INTERVAL;
                probes.push(async move {
                    if !probe().await {
                        return pending().await;
                    }
                    sleep(clock, clock.now().since(now).clamp(MIN_RESPITE, DIAL_INTERVAL)).await;
                });
            }
            let proof = async {
                if probes.next().await.is_none() {
                    pending::<()>().await;
                }
            };
            if timeout_at(clock, now + PROBE_DELAY / 2, proof).await.is_some() {
                // After a pause of this process, the answer may still lie in the socket.
                sleep(clock, super::LAST_LOOK).await;
                return is_silent();
            }
            if !is_silent() || timeout(clock, self.step, self.suspects.raised()).await.is_none() {
                return false;
            }
        }
    }

    /// Records that the server has just answered a probe, and that this connection waits for it.
    /// For a [`DIAL_INTERVAL`], no further probe is dialled, and silence does not end the wait.
    pub fn note_stall(&self, now: Timestamp) {
        self.stall_end.store((now + DIAL_INTERVAL).as_nanos(), SeqCst);
    }

    /// Whether a probe has just shown that the connection waits for its server.
    #[must_use]
    pub fn is_stalled(&self, now: Timestamp) -> bool {
        now.as_nanos() < self.stall_end.load(SeqCst)
    }

    /// Records how long an answer has taken that [`wait`](Self::wait) has not seen, such as that to
    /// a login.
    pub fn note_latency(&self, latency: Duration) {
        self.latency.store(latency.as_nanos().try_into().unwrap_or(u64::MAX), SeqCst);
    }

    /// Whether such a silence is unusual for this connection.
    #[must_use]
    pub fn is_suspicious(&self, silence: Duration) -> bool {
        silence > Duration::from_nanos(self.latency.load(SeqCst)) * SUSPICION_FACTOR
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::atomic::AtomicU32};

    use super::{super::Timeout, *};
    use crate::Runtime;

    const SECOND: Duration = Duration::from_secs(1);
    const NEVER: Duration = Duration::from_secs(3_600);
    const DEFAULT: Timeout = Timeout::Default(PROBE_DELAY);

    /// Whether the answer came, after how many tenths of a second the wait ended, and how many
    /// probes were dialled. Each probe gets its number.
    async fn wait<P: Future<Output = bool> + Send>(
        patience: &Patience,
        takes: Duration,
        probe: impl Fn(u32) -> P + Send + Sync,
    ) -> (bool, u128, u32) {
        let runtime = Runtime::tokio();
        let began = runtime.now();
        let dials = AtomicU32::new(0);
        let answer = pin!(runtime.sleep(takes));
        let came = tokio::select! {
            answer = patience.wait(runtime.clock(), answer, || false) => answer.is_some(),
            () = patience.until_dead(runtime.clock(), || probe(dials.fetch_add(1, SeqCst))) => false,
        };
        (came, runtime.now().since(began).as_millis() / 100, dials.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_connection_is_left_after_half_a_second_or_a_shorter_timeout() {
        for (timeout, tenths) in
            [(DEFAULT, 5), (Timeout::Set(SECOND * 9), 5), (Timeout::Set(SECOND / 5), 2)]
        {
            assert_eq!(
                wait(&Patience::new(timeout), NEVER, |_| async { true }).await,
                (false, tenths, 1)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_server_is_dialled_each_second_until_another_one_answers() {
        let probe = |number| async move { number == 2 || pending().await };
        assert_eq!(wait(&Patience::new(DEFAULT), NEVER, probe).await, (false, 25, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_has_a_limit_if_probes_are_refused() {
        assert_eq!(wait(&Patience::new(DEFAULT), NEVER, |_| async { false }).await, (false, 40, 4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_is_probed_when_it_becomes_slow_and_not_while_it_stays_so() {
        let patience = Patience::new(DEFAULT);
        assert_eq!(wait(&patience, SECOND * 3, |_| pending()).await, (true, 30, 3));
        assert_eq!(wait(&patience, SECOND * 3, |_| pending()).await, (true, 30, 0));
        assert_eq!(wait(&patience, Duration::ZERO, |_| pending()).await, (true, 0, 0));
        assert_eq!(wait(&patience, SECOND * 2 / 5, |_| pending()).await, (true, 4, 0));
        assert_eq!(wait(&patience, NEVER, |_| async { true }).await, (false, 5, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_waits_for_its_server_is_kept_with_one_probe() {
        let runtime = &Runtime::tokio();
        for (takes, expected) in [(SECOND * 20, (true, 200, 1)), (NEVER, (false, 300, 1))] {
            let patience = &Patience::new(DEFAULT);
            let probe = |_| async move {
                loop {
                    patience.note_stall(runtime.now());
                    runtime.sleep(PROBE_DELAY).await;
                }
            };
            assert_eq!(wait(patience, takes, probe).await, expected);
        }
    }
}

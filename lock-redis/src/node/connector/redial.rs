//! Decides when a reconnection that hangs is dialed again.
//!
//! A dial can hang for two reasons, which need opposite reactions:
//!
//! - The address has moved to a *successor*, a new primary. That waits only briefly for holders to
//!   reclaim their leases, so they must dial again soon.
//! - The server has a *backlog* of TLS handshakes from many clients. Redis also performs those of
//!   clients that have left, so further dials would keep it unavailable.
//!
//! A *knock* tells the two apart. It sends a few bytes on a new connection without a handshake, and
//! times the reaction. A knock *overtakes* the dials if it gets a reaction while they make no
//! progress, which indicates a successor.
//!
//! [`Redial::run`] starts `first_dial`, and adds a `dial_if_overtaken` after each knock interval.
//! The first connection or error wins. With [`Dialer::keeps_slow_handshake`], a dial survives its
//! timeouts (`outlast_timeouts`), and the evidence for a successor must be stronger
//! (`knock_overtakes_dials`). "A hanging dial is kept" in `docs/internals/protocol.md` has a table
//! of all rules.

use std::{
    future::{pending, poll_fn},
    pin::pin,
    time::Duration,
};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, select},
    stream::FuturesUnordered,
};
use leasehold::{
    __internal::{Mutex, timeout},
    Error, Result, Timestamp,
};
use leasehold_net::{DIAL_INTERVAL, PROBE_DELAY};
use redis::ConnectionAddr;

use super::{Connector, Dialed, Purpose};
use crate::{
    connection::{Dialer, KnockSupport},
    timing::PROMPT_ROUND_TRIP,
};

/// After this time, the next timeout ends a reconnection that keeps its slow handshakes.
const MAX_REDIAL_TIME: Duration = Duration::from_secs(60);

/// With this many dials, the next timeout ends the reconnection too. That limits the open
/// connections behind a proxy that reacts to knocks itself.
const MAX_DIALS: usize = 4;

/// The default TTL. A later dial saves no such lease, and only adds to a slow server's backlog.
const DEFAULT_LEASE_TTL: Duration = Duration::from_secs(30);

/// After how many timeouts of one handshake the next dial begins, if the address may ignore knocks.
const TIMEOUTS_IF_KNOCKS_UNPROVEN: u32 = 2;

/// The same if the address responds to knocks, which can still miss a successor. A default lease
/// had 20 s or more left when the connection broke, and so outlasts this many timeouts.
const TIMEOUTS_IF_KNOCKS_WORK: u32 = 4;

/// How long the dials at a slow server get to make progress after a knock's reaction. This is short
/// enough for a holder to still reach a successor within the quarantine.
const CATCH_UP_TIME: Duration = PROMPT_ROUND_TRIP.saturating_mul(5);

/// Slow reactions that continue without a gap for this long indicate a slow successor, since a
/// server with a backlog reacts in bursts.
const STEADY_AFTER: Duration = Duration::from_millis(5_500);

/// How much the reaction times of a slow successor may vary. The manual allows up to 1 s.
const MAX_JITTER: Duration = Duration::from_secs(1);

/// Receives each timeout after which a reconnection continues.
pub(crate) type OnTimeout<'a> = &'a (dyn Fn(&Error) + Sync);

/// The dials of one reconnection. The first to end decides the result.
pub(super) struct Redial<'a> {
    connector: &'a Connector,
    dialer: &'a Dialer,
    purpose: Purpose,
    on_timeout: OnTimeout<'a>,
    /// The value of [`Dialer::keeps_slow_handshake`] when the reconnection began.
    keeps_slow_handshake: bool,
    began: Timestamp,
    history: Mutex<History>,
}

/// What the dials and knocks of a reconnection have shown so far.
#[derive(Default)]
struct History {
    /// The address of each dial.
    dialed: Vec<ConnectionAddr>,
    /// A counter that grows whenever a dial begins or receives a response.
    dial_steps: u64,
    /// Whether a dial or a knock has received a [late](Redial::is_late) response.
    is_server_slow: bool,
    reactions: Option<ReactionSeries>,
    /// Until when a failure of the first dial must not end the reconnection, because a delayed dial
    /// is about to connect.
    postpone_failure_until: Option<Timestamp>,
}

/// Reactions to knocks that have followed each other without a gap or a dial in between.
#[derive(Clone, Copy)]
struct ReactionSeries {
    first: Timestamp,
    last: Timestamp,
}

impl<'a> Redial<'a> {
    pub(super) fn new(
        connector: &'a Connector,
        purpose: Purpose,
        on_timeout: OnTimeout<'a>,
    ) -> Self {
        let dialer = connector.dialer();
        Self {
            connector,
            dialer,
            purpose,
            on_timeout,
            keeps_slow_handshake: dialer.keeps_slow_handshake(),
            began: dialer.runtime.now(),
            history: Mutex::default(),
        }
    }

    pub(super) async fn run(self) -> Result<Dialed> {
        let clock = self.dialer.runtime.clock();
        let mut dials = FuturesUnordered::from_iter([self.first_dial().boxed()]);
        let mut knocks = 0;
        loop {
            let first_to_end = dials.select_next_some();
            if let Some(result) = timeout(clock, self.knock_delay(knocks), first_to_end).await {
                return result;
            }
            dials.push(self.dial_if_overtaken().boxed());
            knocks += 1;
        }
    }

    /// The time until the next knock, after this many. The second comes early by a random amount,
    /// so that the clients of a server don't knock in step and then dial all at once.
    fn knock_delay(&self, knocks: u32) -> Duration {
        if self.keeps_slow_handshake && knocks == 1 {
            return self.knock_interval().mul_f64(self.dialer.runtime.entropy().unit());
        }
        self.knock_interval()
    }

    const fn knock_interval(&self) -> Duration {
        if self.is_urgent() { DIAL_INTERVAL } else { self.dialer.connection_timeout.get() }
    }

    /// Leases are reclaimed on a connection for commands, so a subscription is not urgent.
    const fn is_urgent(&self) -> bool {
        matches!(self.purpose, Purpose::Commands)
    }

    /// Dials, but postpones a failure that would cancel a dial which has already waited for
    /// [`CATCH_UP_TIME`]. A successor's quarantine leaves no time to start over.
    async fn first_dial(&self) -> Result<Dialed> {
        let result = self.dial_now().await;
        let postponed_until = self.history.lock().postpone_failure_until;
        if result.is_err()
            && let Some(until) = postponed_until
        {
            self.dialer.real_time.sleep_until(until).await;
        }
        result
    }

    /// Dials without waiting for a knock.
    fn dial_now(&self) -> BoxFuture<'_, Result<Dialed>> {
        Box::pin(async {
            if !self.keeps_slow_handshake {
                return self.connector.dial(self.purpose.clone()).await;
            }

            self.connector.find_server().await?;
            let endless_test = pin!(self.test_knock_support());
            let dialing = pin!(self.outlast_timeouts());
            let (result, _test) = select(endless_test, dialing).await.factor_first();
            result
        })
    }

    /// Finds out whether the address responds to knocks, and then never returns. This accompanies a
    /// dial, since a later knock would be behind all other clients' handshakes.
    async fn test_knock_support(&self) -> Result<Dialed> {
        let address = self.connector.address().get();
        match self.dialer.knocks.get(&address) {
            KnockSupport::Unknown | KnockSupport::Refused => {
                self.dialer.knock(&address).await;
            }
            // A knock would double the load on a peer that closes every connection.
            KnockSupport::Closed | KnockSupport::Responds => {}
        }
        pending().await
    }

    /// Keeps one handshake going, and reports each timeout. Dials again beside it if the address
    /// has changed, or once knocks can't be relied on to find a successor.
    async fn outlast_timeouts(&self) -> Result<Dialed> {
        let mut handshake = self.begin_handshake().await?;
        let mut timeouts = 0;
        loop {
            let timed_out = match self.dialer.within_timeout(&mut handshake).await {
                Ok(result) => return result,
                Err(error) => error,
            };
            if self.elapsed() >= MAX_REDIAL_TIME {
                // The address may have moved behind a proxy that ignores knocks.
                self.dialer.knocks.forget(&self.connector.address().get());
                return Err(timed_out);
            }
            if self.history.lock().dialed.len() >= MAX_DIALS {
                return Err(timed_out);
            }

            (self.on_timeout)(&timed_out);
            timeouts += 1;
            if self.has_moved() || self.should_dial_without_knock(timeouts) {
                let (result, _slower) = select(handshake, self.dial_now()).await.factor_first();
                return result;
            }
        }
    }

    /// Whether discovery has changed the address since the last dial.
    fn has_moved(&self) -> bool {
        let address = self.connector.address().get();
        self.history.lock().dialed.last() != Some(&address)
    }

    /// Whether this many timeouts of one handshake justify another dial by themselves.
    fn should_dial_without_knock(&self, timeouts: u32) -> bool {
        match self.dialer.knocks.get(&self.connector.address().get()) {
            KnockSupport::Unknown if self.is_urgent() => true,
            KnockSupport::Unknown | KnockSupport::Refused | KnockSupport::Closed => {
                timeouts >= TIMEOUTS_IF_KNOCKS_UNPROVEN
            }
            KnockSupport::Responds => {
                self.is_urgent() && !self.is_long_backlog() && timeouts >= TIMEOUTS_IF_KNOCKS_WORK
            }
        }
    }

    /// Whether the server has been slow for so long that another dial would save no default lease.
    fn is_long_backlog(&self) -> bool {
        self.elapsed() >= DEFAULT_LEASE_TTL && self.history.lock().is_server_slow
    }

    /// Knocks, and dials if the knock overtakes the earlier dials. Otherwise this never returns.
    async fn dial_if_overtaken(&self) -> Result<Dialed> {
        self.connector.find_server().await?;
        if self.keeps_slow_handshake {
            if self.knock_overtakes_dials().await {
                let handshake = self.begin_handshake().await?;
                return handshake.await;
            }
        } else if self.connector.knock(PROBE_DELAY).await.is_some() {
            return self.connector.open(self.purpose.clone()).await;
        }
        pending().await
    }

    /// Knocks, and returns whether the reaction indicates a successor rather than a backlog.
    async fn knock_overtakes_dials(&self) -> bool {
        let runtime = &self.dialer.real_time;
        let address = self.connector.address().get();
        let dial_steps_before = self.history.lock().dial_steps;
        let began = runtime.now();

        let knock = self.dialer.knock(&address);
        let reaction_time = self.dialer.connection_timeout.connect(runtime.clock(), knock).await;
        let Some(reaction_time) = reaction_time else { return false };

        // Unlike the reaction time, this includes the time that the knock needed to connect.
        let was_knock_late = self.is_late(began);
        self.history.lock().is_server_slow |= was_knock_late;
        let are_reactions_steady = self.record_reaction() >= STEADY_AFTER;

        // Without any sign of a backlog, a reaction means that the address leads somewhere else.
        if self.has_moved() || (self.is_urgent() && !self.history.lock().is_server_slow) {
            return true;
        }

        let was_reaction_fast = reaction_time <= self.dialer.knock_limit();
        if !was_reaction_fast && !are_reactions_steady {
            return false;
        }

        // Leasehold guarantees that a holder reaches a fast successor in time. So in that case the
        // dial follows regardless of the progress of the earlier ones.
        let must_dial = self.is_urgent() && was_reaction_fast && !was_knock_late;
        if must_dial {
            let connected_by = runtime.now() + CATCH_UP_TIME + PROBE_DELAY;
            self.history.lock().postpone_failure_until = Some(connected_by);
        }

        // The knock may have reached the end of a backlog. Redis 7.0 continues the handshakes only
        // once no new connection is waiting, so a dial at this moment would starve them.
        runtime.sleep(CATCH_UP_TIME).await;
        must_dial || self.history.lock().dial_steps == dial_steps_before
    }

    /// Records a reaction to a knock, and returns for how long reactions have come without a gap.
    fn record_reaction(&self) -> Duration {
        let now = self.dialer.real_time.now();
        let max_gap = self.knock_interval() + MAX_JITTER;
        let mut history = self.history.lock();

        let first = match history.reactions {
            Some(series) if now.since(series.last) <= max_gap => series.first,
            _ => now,
        };
        history.reactions = Some(ReactionSeries { first, last: now });
        now.since(first)
    }

    /// Whether a response that arrives now is late for a dial or knock that `began` then.
    fn is_late(&self, began: Timestamp) -> bool {
        self.dialer.real_time.now().since(began) > PROBE_DELAY
    }

    fn elapsed(&self) -> Duration {
        self.dialer.runtime.now().since(self.began)
    }

    /// Fetches the credentials, and returns a dial to the current address. That dial has no
    /// timeout, and records its steps in the history.
    async fn begin_handshake(&self) -> Result<BoxFuture<'_, Result<Dialed>>> {
        let (address, moved) = self.connector.address().watch();
        let messages = self.purpose.clone().into_message_sender();
        let mut connecting = self.dialer.prepare(address.clone(), messages).await?;
        self.history.lock().dialed.push(address.clone());
        self.history.lock().reactions = None;
        let began = self.dialer.real_time.now();

        let recording_steps = poll_fn(move |context| {
            self.record_dial_step(began);
            connecting.poll_unpin(context)
        });
        // A `FuturesUnordered` polls a future only if that was woken, and not whenever its task
        // is. So each poll after the first means that the dial has received something.
        let mut polled_when_woken = FuturesUnordered::from_iter([recording_steps]);
        Ok(Box::pin(async move {
            Ok(Dialed { address, moved, socket: polled_when_woken.select_next_some().await? })
        }))
    }

    fn record_dial_step(&self, dial_began: Timestamp) {
        let is_late = self.is_late(dial_began);
        let mut history = self.history.lock();
        history.dial_steps += 1;
        history.is_server_slow |= is_late;
    }
}

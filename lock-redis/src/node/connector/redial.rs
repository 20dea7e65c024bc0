//! Decides when a reconnection that hangs is dialed again.
//!
//! The address may have moved to a successor, which waits only briefly for its clients. Or the
//! server may be busy with a fleet's TLS handshakes. Redis also performs those of clients that have
//! left, so retries would keep it unavailable. Knocks are cheap, and tell the two cases apart.
//!
//! With [`Dialer::keeps_slow_handshake`], a reconnection therefore reports a timeout, but keeps its
//! handshake. It begins another one only if a knock overtakes it, if the address is known to have
//! changed, if knocks may be ignored, or before a default lease would expire.
//!
//! [`Redial::run`] races two kinds of futures, and the first connection or error wins:
//!
//! - `first_dial` begins at once, and may outlast several timeouts.
//! - `dial_if_overtaken` begins after each knock interval. It knocks, and dials only if the knock
//!   *overtakes* the earlier dials: it gets a reaction while they make no progress.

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
use redis::{ConnectionAddr, Msg};
use tokio::sync::mpsc;

use super::{Connector, Dialed};
use crate::{
    connection::{Dialer, KnockSupport},
    timing::PROMPT_ROUND_TRIP,
};

/// After this time, the next timeout ends a reconnection that keeps its slow handshakes.
const MAX_REDIAL_TIME: Duration = Duration::from_secs(60);

/// The default TTL. A later dial saves no such lease, and only adds to a slow server's backlog.
const RESCUE_PERIOD: Duration = Duration::from_secs(30);

/// With this many dials, the next timeout ends it too. That limits the open connections behind a
/// proxy that reacts to knocks itself.
const MAX_DIALS: usize = 4;

/// How long the dials at a slow server have to finish after a knock's reaction. A probe takes as
/// long, so a holder still reaches a successor within its quarantine.
const CATCH_UP_TIME: Duration = PROMPT_ROUND_TRIP.saturating_mul(5);

/// Slow reactions that continue for this long indicate a slow successor, which is thus dialed
/// within about two timeouts. A backlog releases its knocks in bursts.
const STEADY_AFTER: Duration = Duration::from_millis(5_500);

/// How much the reaction times of a slow successor may vary. The manual allows up to 1 s.
const MAX_JITTER: Duration = Duration::from_secs(1);

/// Receives each timeout after which a reconnection continues.
pub(crate) type OnTimeout<'a> = &'a (dyn Fn(&Error) + Sync);

/// The dials of one reconnection. The first to end decides the result.
pub(super) struct Redial<'a> {
    connector: &'a Connector,
    dialer: &'a Dialer,
    /// Set if the connection is for a subscription.
    messages: Option<mpsc::UnboundedSender<Msg>>,
    on_timeout: OnTimeout<'a>,
    keeps_slow_handshake: bool,
    began: Timestamp,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The address of each dial so far.
    dialed: Vec<ConnectionAddr>,
    /// Grows whenever a dial begins or receives a response.
    progress: u64,
    /// Whether a dial or a knock has received a late response.
    is_server_slow: bool,
    reactions: Option<ReactionSeries>,
    /// When the last delayed dial will have connected, if its server is prompt.
    protected_until: Option<Timestamp>,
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
        messages: Option<mpsc::UnboundedSender<Msg>>,
        on_timeout: OnTimeout<'a>,
    ) -> Self {
        let dialer = connector.dialer();
        Self {
            connector,
            dialer,
            messages,
            on_timeout,
            keeps_slow_handshake: dialer.keeps_slow_handshake(),
            began: dialer.runtime.now(),
            state: Mutex::default(),
        }
    }

    pub(super) async fn run(self) -> Result<Dialed> {
        let mut dials = FuturesUnordered::from_iter([self.first_dial().boxed()]);
        let mut knocks = 0;
        loop {
            let next = timeout(self.dialer.runtime.clock(), self.knock_delay(knocks), dials.next());
            if let Some(Some(dialed)) = next.await {
                return dialed;
            }
            dials.push(self.dial_if_overtaken().boxed());
            knocks += 1;
        }
    }

    /// The time until the next knock, after this many. The second comes early by a random amount,
    /// so that a fleet does not knock in step and then dial all at once.
    fn knock_delay(&self, knocks: u32) -> Duration {
        if self.keeps_slow_handshake && knocks == 1 {
            return self.knock_interval().mul_f64(self.dialer.runtime.entropy().unit());
        }
        self.knock_interval()
    }

    const fn knock_interval(&self) -> Duration {
        if self.is_urgent() { DIAL_INTERVAL } else { self.dialer.connection_timeout.get() }
    }

    /// The first promise depends on the connection for commands, and not on a subscription.
    const fn is_urgent(&self) -> bool {
        self.messages.is_none()
    }

    /// Postpones a failure that would cancel a dial which has already waited for [`CATCH_UP_TIME`].
    /// A successor's quarantine leaves no time for both delays.
    async fn first_dial(&self) -> Result<Dialed> {
        let dialed = self.dial().await;
        let protected_until = self.state.lock().protected_until;
        if let (Err(_), Some(until)) = (&dialed, protected_until) {
            self.dialer.real_time.sleep_until(until).await;
        }
        dialed
    }

    /// Dials without waiting for a knock.
    fn dial(&self) -> BoxFuture<'_, Result<Dialed>> {
        Box::pin(async {
            if !self.keeps_slow_handshake {
                return self.connector.dial(self.messages.clone()).await;
            }
            self.connector.find_server().await?;

            // Any later knock would be behind the whole fleet's handshakes in the server's backlog.
            // A peer that closes every connection gets none, since that would double its load.
            let first_knock = async {
                let address = self.connector.address().get();
                if let KnockSupport::Unknown | KnockSupport::Refused =
                    self.dialer.knocks.get(&address)
                {
                    self.dialer.knock(&address).await;
                }
                pending().await
            };
            select(pin!(first_knock), pin!(self.outlast_timeouts())).await.factor_first().0
        })
    }

    /// Keeps one handshake going, and reports each timeout. Dials again beside it once knocks can't
    /// be relied on to find a successor.
    async fn outlast_timeouts(&self) -> Result<Dialed> {
        let mut handshake = self.begin_handshake().await?;
        let mut timeouts = 0;
        loop {
            let error = match self.dialer.within_timeout(&mut handshake).await {
                Ok(dialed) => return dialed,
                Err(error) => error,
            };
            if self.dialer.runtime.now().since(self.began) >= MAX_REDIAL_TIME {
                // The address may have moved behind a proxy that ignores knocks.
                self.dialer.knocks.forget(&self.connector.address().get());
                return Err(error);
            }
            if self.state.lock().dialed.len() >= MAX_DIALS {
                return Err(error);
            }

            (self.on_timeout)(&error);
            timeouts += 1;
            if self.has_moved() || !self.relies_on_knocks(timeouts) {
                return select(handshake, self.dial()).await.factor_first().0;
            }
        }
    }

    /// Whether discovery has changed the address since the last dial.
    fn has_moved(&self) -> bool {
        let address = self.connector.address().get();
        self.state.lock().dialed.last() != Some(&address)
    }

    /// Whether only a knock leads to another dial after this many timeouts of one handshake.
    fn relies_on_knocks(&self, timeouts: u32) -> bool {
        match self.dialer.knocks.get(&self.connector.address().get()) {
            KnockSupport::Unknown if self.is_urgent() => false,
            KnockSupport::Unknown | KnockSupport::Refused | KnockSupport::Closed => timeouts < 2,
            // Knocks can miss a successor, and a default lease had 20 s or more left.
            KnockSupport::Responds if self.is_urgent() && !self.is_long_backlog() => timeouts < 4,
            KnockSupport::Responds => true,
        }
    }

    /// Whether the server has been slow for so long that another dial would save no default lease.
    fn is_long_backlog(&self) -> bool {
        self.dialer.runtime.now().since(self.began) >= RESCUE_PERIOD
            && self.state.lock().is_server_slow
    }

    /// Dials if a knock gets a reaction while the earlier dials hang, and otherwise never ends.
    async fn dial_if_overtaken(&self) -> Result<Dialed> {
        self.connector.find_server().await?;
        if self.keeps_slow_handshake {
            if self.knock_overtakes_dials().await {
                return self.begin_handshake().await?.await;
            }
        } else if self.connector.knock(PROBE_DELAY).await.is_some() {
            return self.connector.open(self.messages.clone()).await;
        }
        pending().await
    }

    /// Knocks, and returns whether the earlier dials should have made progress too.
    async fn knock_overtakes_dials(&self) -> bool {
        let runtime = &self.dialer.real_time;
        let address = self.connector.address().get();
        let progress = self.state.lock().progress;
        let sent = runtime.now();

        let knock = self.dialer.knock(&address);
        let Some(reaction) = self.dialer.connection_timeout.connect(runtime.clock(), knock).await
        else {
            return false;
        };

        let is_late = self.is_late(sent);
        self.state.lock().is_server_slow |= is_late;
        let is_steady = self.record_reaction() >= STEADY_AFTER;
        if self.has_moved() || (self.is_urgent() && !self.state.lock().is_server_slow) {
            return true;
        }

        let is_prompt = reaction <= self.dialer.knock_limit();
        if !is_prompt && !is_steady {
            return false;
        }

        let promise_may_apply = self.is_urgent() && is_prompt && !is_late;
        if promise_may_apply {
            self.state.lock().protected_until = Some(runtime.now() + CATCH_UP_TIME + PROBE_DELAY);
        }

        // The knock may have reached the end of a backlog. Redis 7.0 continues the handshakes only
        // once no new connection is waiting, so a dial at this moment would starve them.
        runtime.sleep(CATCH_UP_TIME).await;
        promise_may_apply || self.state.lock().progress == progress
    }

    /// Records a reaction to a knock, and returns for how long reactions have come without a gap.
    fn record_reaction(&self) -> Duration {
        let now = self.dialer.real_time.now();
        let max_gap = self.knock_interval() + MAX_JITTER;
        let reactions = &mut self.state.lock().reactions;

        let series = reactions.filter(|series| now.since(series.last) <= max_gap);
        let first = series.map_or(now, |series| series.first);
        *reactions = Some(ReactionSeries { first, last: now });
        now.since(first)
    }

    fn is_late(&self, sent: Timestamp) -> bool {
        self.dialer.real_time.now().since(sent) > PROBE_DELAY
    }

    /// Returns a dial to the current address, which has no timeout and records its progress.
    async fn begin_handshake(&self) -> Result<BoxFuture<'_, Result<Dialed>>> {
        let (address, moved) = self.connector.address().watch();
        let mut connecting = self.dialer.prepare(address.clone(), self.messages.clone()).await?;
        self.state.lock().dialed.push(address.clone());
        self.state.lock().reactions = None;
        let began = self.dialer.real_time.now();

        // This set polls its future only if that was woken, and not whenever its task is.
        let mut when_woken = FuturesUnordered::from_iter([poll_fn(move |context| {
            self.state.lock().progress += 1;
            self.state.lock().is_server_slow |= self.is_late(began);
            connecting.poll_unpin(context)
        })]);
        Ok(Box::pin(async move { Ok((address, moved, when_woken.select_next_some().await?)) }))
    }
}

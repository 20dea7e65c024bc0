//! Records what the dials and knocks of a reconnection show, and decides from that why they hang.
//!
//! A *knock* sends a few bytes on a new connection, and times the reaction. If it gets one while
//! the dials make no progress, the address probably leads to a *successor*, a new primary, and
//! should be dialed again. But the old server may also just have worked off a *backlog* of TLS
//! handshakes. [`Redial::knock_indicates_successor`] tells the two apart.
//!
//! Two times are measured. A knock or a dial is *delayed* if it takes longer than [`PROBE_DELAY`],
//! including the time to connect. A knock's reaction is *fast* or *slow* by the server's own share,
//! without that time.

use std::{future::poll_fn, time::Duration};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use leasehold::{Result, Timestamp};
use leasehold_net::PROBE_DELAY;
use redis::ConnectionAddr;

use super::{Dialed, Redial};
use crate::{connection::Peer, timing::PROMPT_ROUND_TRIP};

/// How long the dials get to make progress after a knock's reaction, which may mark the end of a
/// backlog. Redis 7.0 continues its handshakes only once no new connection is waiting, so a dial at
/// once would starve them. This is short enough to still reach a successor within the quarantine.
const CATCH_UP_TIME: Duration = PROMPT_ROUND_TRIP.saturating_mul(5);

/// Slow reactions that continue without a gap for this long indicate a slow successor, since a
/// server with a backlog reacts in bursts.
const STEADY_AFTER: Duration = Duration::from_millis(5_500);

/// How much the reaction times of a slow successor may vary. The manual allows up to 1 s.
const MAX_JITTER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Evidence {
    /// The address of each dial.
    dialed: Vec<ConnectionAddr>,
    /// A counter that grows whenever a dial begins or receives a response.
    dial_steps: u64,
    /// Whether a dial or a knock was delayed.
    has_seen_delays: bool,
    reactions: Option<ReactionSeries>,
    /// See [`Redial::successor_expected_by`].
    successor_expected_by: Option<Timestamp>,
}

/// Reactions to knocks that have followed each other without a gap or a dial in between.
#[derive(Clone, Copy)]
struct ReactionSeries {
    first: Timestamp,
    last: Timestamp,
}

/// What a knock has shown.
struct Knock {
    was_delayed: bool,
    was_reaction_fast: bool,
    /// Whether reactions have come without a gap for [`STEADY_AFTER`].
    are_reactions_steady: bool,
}

/// What has reacted to a knock.
enum Verdict {
    Backlog,
    Successor,
    /// A successor that must be reached in time, even if the earlier dials make progress.
    FastSuccessor,
    SuccessorIfDialsAreStuck,
}

impl Redial<'_> {
    /// Knocks, and returns true once it is time to dial a successor.
    pub(super) async fn knock_indicates_successor(&self) -> bool {
        let real_time = &self.dialer.real_time;
        let dial_steps_before = self.evidence.lock().dial_steps;
        let Some(knock) = self.knock().await else { return false };

        match self.judge(&knock) {
            Verdict::Backlog => false,
            Verdict::Successor => true,
            Verdict::FastSuccessor => {
                let connected_by = real_time.now() + CATCH_UP_TIME + PROBE_DELAY;
                self.evidence.lock().successor_expected_by = Some(connected_by);
                real_time.sleep(CATCH_UP_TIME).await;
                true
            }
            Verdict::SuccessorIfDialsAreStuck => {
                real_time.sleep(CATCH_UP_TIME).await;
                self.evidence.lock().dial_steps == dial_steps_before
            }
        }
    }

    fn judge(&self, knock: &Knock) -> Verdict {
        // The earlier dials lead to a former primary.
        if self.has_moved() {
            return Verdict::Successor;
        }
        // Nothing suggests a backlog, so no time must be lost if there are leases to reclaim.
        if self.may_reclaim_leases() && !self.has_seen_delays() {
            return Verdict::Successor;
        }
        // Slow reactions in bursts are typical of a backlog.
        if !knock.was_reaction_fast && !knock.are_reactions_steady {
            return Verdict::Backlog;
        }
        // Leasehold guarantees that leases survive if the successor is fast.
        if self.may_reclaim_leases() && knock.was_reaction_fast && !knock.was_delayed {
            return Verdict::FastSuccessor;
        }
        Verdict::SuccessorIfDialsAreStuck
    }

    /// Knocks, and records the result. `None` without a reaction within the `connection_timeout`.
    async fn knock(&self) -> Option<Knock> {
        let real_time = &self.dialer.real_time;
        let address = self.connector.address().get();
        let began = real_time.now();
        let knocking = self.dialer.knock(&address);
        let reaction = self.dialer.connection_timeout.connect(real_time.clock(), knocking).await?;

        let was_delayed = self.is_delayed(began);
        self.evidence.lock().has_seen_delays |= was_delayed;
        Some(Knock {
            was_delayed,
            was_reaction_fast: reaction <= self.dialer.knock_limit(),
            are_reactions_steady: self.record_reaction() >= STEADY_AFTER,
        })
    }

    /// Records a reaction to a knock, and returns for how long reactions have come without a gap.
    fn record_reaction(&self) -> Duration {
        let now = self.dialer.real_time.now();
        let max_gap = self.knock_interval() + MAX_JITTER;
        let mut evidence = self.evidence.lock();

        let first = match evidence.reactions {
            Some(series) if now.since(series.last) <= max_gap => series.first,
            _ => now,
        };
        evidence.reactions = Some(ReactionSeries { first, last: now });
        now.since(first)
    }

    /// Fetches the credentials, and returns a dial of the current address. That has no timeout, and
    /// records its progress.
    pub(super) async fn begin_recorded_dial(&self) -> Result<BoxFuture<'_, Result<Dialed>>> {
        let (address, moved) = self.connector.address().watch();
        let messages = self.purpose.clone().into_message_sender();
        let login = self.dialer.login_for(Peer::Server).await?;
        let mut connecting = self.dialer.connect(address.clone(), Peer::Server, login, messages);
        self.record_dial(address.clone());
        // A server's delays pass in real time, even if the backend has a virtual clock.
        let began = self.dialer.real_time.now();

        // Each poll after the first means that the dial has received something.
        let recording_steps = poll_only_when_woken(poll_fn(move |context| {
            self.record_dial_step(began);
            connecting.poll_unpin(context)
        }));
        Ok(Box::pin(async move { Ok(Dialed { address, moved, socket: recording_steps.await? }) }))
    }

    fn record_dial(&self, address: ConnectionAddr) {
        let mut evidence = self.evidence.lock();
        evidence.dialed.push(address);
        evidence.reactions = None;
    }

    fn record_dial_step(&self, dial_began: Timestamp) {
        let is_delayed = self.is_delayed(dial_began);
        let mut evidence = self.evidence.lock();
        evidence.dial_steps += 1;
        evidence.has_seen_delays |= is_delayed;
    }

    /// Whether a dial or a knock that gets a response now was delayed.
    fn is_delayed(&self, began: Timestamp) -> bool {
        self.dialer.real_time.now().since(began) > PROBE_DELAY
    }

    /// Whether Sentinel or Cluster discovery has changed the address since the last dial.
    pub(super) fn has_moved(&self) -> bool {
        let address = self.connector.address().get();
        self.evidence.lock().dialed.last() != Some(&address)
    }

    pub(super) fn dial_count(&self) -> usize {
        self.evidence.lock().dialed.len()
    }

    pub(super) fn has_seen_delays(&self) -> bool {
        self.evidence.lock().has_seen_delays
    }

    /// When the dial to a fast successor should have connected. `None` if no knock has found one.
    pub(super) fn successor_expected_by(&self) -> Option<Timestamp> {
        self.evidence.lock().successor_expected_by
    }
}

/// Polls `future` only after its own wake-ups, and not after every one of its task. A
/// `FuturesUnordered` does that for its members.
async fn poll_only_when_woken<F: Future>(future: F) -> F::Output {
    FuturesUnordered::from_iter([future]).select_next_some().await
}

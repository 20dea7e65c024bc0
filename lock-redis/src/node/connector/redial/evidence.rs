//! Records what the dials and knocks of a reconnection show, and decides from that why they hang.
//!
//! A *knock* sends a few bytes on a new connection, and times the reaction. If it gets one while
//! the dials make no progress, the address probably leads to a *successor*, a new primary, and
//! should be dialed again. But the old server may also just have worked off a *backlog* of TLS
//! handshakes. [`Redial::knock_indicates_successor`] tells the two apart.

use std::time::Duration;

use leasehold::Timestamp;
use leasehold_net::PROBE_DELAY;
use redis::ConnectionAddr;

use super::Redial;
use crate::timing::PROMPT_ROUND_TRIP;

/// How long the dials at a slow server get to make progress after a knock's reaction. This is short
/// enough for a holder to still reach a successor within the quarantine.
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
    /// Whether a dial or a knock has received a [late](Redial::is_late) response.
    is_server_slow: bool,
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

impl Redial<'_> {
    /// Knocks, and returns whether the reaction indicates a successor rather than a backlog.
    pub(super) async fn knock_indicates_successor(&self) -> bool {
        let runtime = &self.dialer.real_time;
        let address = self.connector.address().get();
        let dial_steps_before = self.evidence.lock().dial_steps;
        let began = runtime.now();

        // Knock, and wait for up to one `connection_timeout`.
        let knock = self.dialer.knock(&address);
        let reaction_time = self.dialer.connection_timeout.connect(runtime.clock(), knock).await;
        let Some(reaction_time) = reaction_time else { return false };

        // Unlike the reaction time, this includes the time that the knock needed to connect.
        let was_knock_late = self.is_late(began);
        self.evidence.lock().is_server_slow |= was_knock_late;
        let are_reactions_steady = self.record_reaction() >= STEADY_AFTER;

        // The earlier dials lead to a former primary.
        if self.has_moved() {
            return true;
        }
        // Nothing suggests a backlog, so a holder must not lose time.
        if self.is_urgent() && !self.is_server_slow() {
            return true;
        }
        // Slow reactions in bursts are typical of a backlog.
        let was_reaction_fast = reaction_time <= self.dialer.knock_limit();
        if !was_reaction_fast && !are_reactions_steady {
            return false;
        }

        // Leasehold guarantees that a holder reaches a fast successor in time. So after a knock
        // that was fast throughout, the holder dials even if its earlier dials make progress.
        let must_dial = self.is_urgent() && was_reaction_fast && !was_knock_late;
        if must_dial {
            let connected_by = runtime.now() + CATCH_UP_TIME + PROBE_DELAY;
            self.evidence.lock().successor_expected_by = Some(connected_by);
        }

        // The knock may have reached the end of a backlog. Redis 7.0 continues the handshakes only
        // once no new connection is waiting, so a dial at this moment would starve them.
        runtime.sleep(CATCH_UP_TIME).await;
        let are_dials_stuck = self.evidence.lock().dial_steps == dial_steps_before;
        must_dial || are_dials_stuck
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

    pub(super) fn record_dial(&self, address: ConnectionAddr) {
        let mut evidence = self.evidence.lock();
        evidence.dialed.push(address);
        evidence.reactions = None;
    }

    pub(super) fn record_dial_step(&self, dial_began: Timestamp) {
        let is_late = self.is_late(dial_began);
        let mut evidence = self.evidence.lock();
        evidence.dial_steps += 1;
        evidence.is_server_slow |= is_late;
    }

    /// Whether a response that arrives now is late, given when its dial or knock `began`.
    fn is_late(&self, began: Timestamp) -> bool {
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

    pub(super) fn is_server_slow(&self) -> bool {
        self.evidence.lock().is_server_slow
    }

    /// When the dial to a fast successor should have connected. `None` if no knock has found one.
    pub(super) fn successor_expected_by(&self) -> Option<Timestamp> {
        self.evidence.lock().successor_expected_by
    }
}

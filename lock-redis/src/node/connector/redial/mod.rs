//! Dials a server again while an earlier dial hangs.
//!
//! A dial can hang for two reasons, which need opposite reactions:
//!
//! - The address has moved to a *successor*, a new primary. That waits only briefly for holders to
//!   reclaim their leases, so they must dial again soon.
//! - The server has a *backlog* of TLS handshakes from many clients. Redis also performs those of
//!   clients that have left, so further dials would keep it unavailable.
//!
//! A *knock* tells the two apart. It sends a few bytes on a new connection without a handshake, and
//! times the reaction. [`Redial::run`] starts one dial, and then knocks periodically. Each knock
//! that indicates a successor adds a dial, and the first dial to end decides the result.
//!
//! The [`Strategy`] decides which knocks count, and what a timeout does.
//! "A hanging dial is kept" in `docs/internals/protocol.md` has a table of all rules.

mod evidence;
mod slow_handshake;

use std::{future::pending, time::Duration};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use leasehold::{
    __internal::{Mutex, timeout},
    Error, Result, Timestamp,
};
use leasehold_net::{DIAL_INTERVAL, PROBE_DELAY};

use self::evidence::Evidence;
use super::{Connector, Dialed, Purpose};
use crate::connection::Dialer;

/// Receives each timeout after which a reconnection continues.
pub(crate) type OnTimeout<'a> = &'a (dyn Fn(&Error) + Sync);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Strategy {
    /// Any quick reaction indicates a successor, and the `connection_timeout` ends the
    /// reconnection.
    Plain,
    /// For servers where a backlog is possible: [`evidence`] judges the knocks more strictly, and
    /// [`slow_handshake`] continues a dial after its timeouts.
    KeepSlowHandshake,
}

/// The dials of one reconnection. The first to end decides the result.
pub(super) struct Redial<'a> {
    connector: &'a Connector,
    dialer: &'a Dialer,
    purpose: Purpose,
    on_timeout: OnTimeout<'a>,
    strategy: Strategy,
    began: Timestamp,
    evidence: Mutex<Evidence>,
}

impl<'a> Redial<'a> {
    pub(super) fn new(
        connector: &'a Connector,
        purpose: Purpose,
        on_timeout: OnTimeout<'a>,
    ) -> Self {
        let dialer = connector.dialer();
        let strategy = if dialer.keeps_slow_handshake() {
            Strategy::KeepSlowHandshake
        } else {
            Strategy::Plain
        };
        Self {
            connector,
            dialer,
            purpose,
            on_timeout,
            strategy,
            began: dialer.runtime.now(),
            evidence: Mutex::default(),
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
            dials.push(self.knock_and_dial().boxed());
            knocks += 1;
        }
    }

    /// The time until the next knock. With slow handshakes, the second knock comes early by a
    /// random amount, so that the clients of a server don't knock and dial in step.
    fn knock_delay(&self, knocks_so_far: u32) -> Duration {
        if self.strategy == Strategy::KeepSlowHandshake && knocks_so_far == 1 {
            return self.knock_interval().mul_f64(self.dialer.runtime.entropy().unit());
        }
        self.knock_interval()
    }

    const fn knock_interval(&self) -> Duration {
        if self.may_reclaim_leases() { DIAL_INTERVAL } else { self.dialer.connection_timeout.get() }
    }

    /// Leases are reclaimed on a connection for commands, so only that is urgent. A subscription
    /// can wait.
    const fn may_reclaim_leases(&self) -> bool {
        matches!(self.purpose, Purpose::Commands)
    }

    /// Dials at once. A failure would cancel all other dials, so the failure is delayed while one
    /// of them is about to reach a successor, whose quarantine leaves no time to start over.
    async fn first_dial(&self) -> Result<Dialed> {
        let result = self.dial_now().await;
        let successor_expected_by = self.successor_expected_by();
        if result.is_err()
            && let Some(until) = successor_expected_by
        {
            self.dialer.real_time.sleep_until(until).await;
        }
        result
    }

    /// Dials without waiting for a knock.
    fn dial_now(&self) -> BoxFuture<'_, Result<Dialed>> {
        match self.strategy {
            Strategy::Plain => self.connector.dial(self.purpose.clone()),
            Strategy::KeepSlowHandshake => self.dial_and_keep_handshake().boxed(),
        }
    }

    /// Knocks, and dials if the reaction indicates a successor. Otherwise this never returns, and
    /// so leaves the result to the other dials.
    async fn knock_and_dial(&self) -> Result<Dialed> {
        self.connector.find_server().await?;
        match self.strategy {
            Strategy::Plain => {
                let has_reacted_quickly = self.connector.knock(PROBE_DELAY).await.is_some();
                if has_reacted_quickly {
                    return self.connector.dial_last_address(self.purpose.clone()).await;
                }
            }
            Strategy::KeepSlowHandshake => {
                if self.knock_indicates_successor().await {
                    let dial = self.begin_recorded_dial().await?;
                    return dial.await;
                }
            }
        }
        pending().await
    }
}

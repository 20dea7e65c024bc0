//! Continues a TLS handshake after its `connection_timeout`.
//!
//! A server with a backlog of handshakes would never catch up if its clients started over after
//! each timeout. So [`Redial::dial_through_timeouts`] keeps the handshake, within limits.
//!
//! The address may instead have moved to a *successor*, a new primary. A *knock*, a few bytes on a
//! new connection, usually reveals that. But some proxies ignore knocks, so a dial is also added
//! after a number of timeouts. That number depends on whether knocks work at the address, which
//! is tested beside the dial.

use std::{pin::pin, time::Duration};

use futures::future::{Either, select};
use leasehold::Result;

use super::{Dialed, Redial};
use crate::connection::KnockSupport;

/// After this time, the next timeout ends the reconnection.
const MAX_REDIAL_TIME: Duration = Duration::from_secs(60);

/// With this many dials, the next timeout ends the reconnection too. That limits the open
/// connections behind a proxy that reacts to knocks itself.
const MAX_DIALS: usize = 4;

/// After how many timeouts a dial is added, if the address may ignore knocks.
const TIMEOUTS_IF_KNOCKS_UNPROVEN: u32 = 2;

/// After how many timeouts a dial is added, if the address responds to knocks. A default lease had
/// 20 s or more left when the connection broke, and so outlasts this many.
const TIMEOUTS_IF_KNOCKS_WORK: u32 = 4;

/// After this time, a lease with the default TTL has expired, and no dial can save it.
const DEFAULT_LEASE_TTL: Duration = Duration::from_secs(30);

impl Redial<'_> {
    /// Finds the server and dials it, with a test of knocks in the background.
    pub(super) async fn dial_and_keep_handshake(&self) -> Result<Dialed> {
        self.connector.find_server().await?;
        // The test can't wait until it is needed: its knock would queue behind the whole backlog.
        let testing = pin!(self.test_knock_support());
        let dialing = pin!(self.dial_through_timeouts());
        match select(testing, dialing).await {
            Either::Left(((), dialing)) => dialing.await,
            Either::Right((result, _testing)) => result,
        }
    }

    /// Dials, and reports each timeout instead of failing. If a successor becomes likely, this
    /// races the handshake against a recursive call, which may add a further dial in turn.
    async fn dial_through_timeouts(&self) -> Result<Dialed> {
        let mut handshake = self.begin_recorded_dial().await?;
        let mut timeouts = 0;
        loop {
            let timed_out = match self.dialer.within_timeout(&mut handshake).await {
                Ok(result) => return result,
                Err(error) => error,
            };
            if self.elapsed() >= MAX_REDIAL_TIME {
                // The address may have moved behind a proxy that ignores knocks.
                self.dialer.history.forget_knocks(&self.connector.address().get());
                return Err(timed_out);
            }
            if self.dial_count() >= MAX_DIALS {
                return Err(timed_out);
            }

            (self.on_timeout)(&timed_out);
            timeouts += 1;
            if self.has_moved() || self.should_dial_after(timeouts) {
                let recursive_call = self.dial_now();
                let (result, _slower) = select(handshake, recursive_call).await.factor_first();
                return result;
            }
        }
    }

    /// Whether this many timeouts of one handshake justify another dial.
    fn should_dial_after(&self, timeouts: u32) -> bool {
        match self.dialer.history.knock_support(&self.connector.address().get()) {
            // No knock has ever had a reaction, so only a dial can find a successor in time.
            KnockSupport::Unknown if self.may_reclaim_leases() => true,
            // At most the port has reacted, by refusing or closing the connection.
            KnockSupport::Unknown | KnockSupport::Refused | KnockSupport::Closed => {
                timeouts >= TIMEOUTS_IF_KNOCKS_UNPROVEN
            }
            // Knocks can still miss a successor, which matters only while leases can be saved.
            KnockSupport::Responds => {
                self.has_leases_at_risk() && timeouts >= TIMEOUTS_IF_KNOCKS_WORK
            }
        }
    }

    /// Whether leases may depend on this reconnection. If the server has been slow for so long that
    /// they have expired, a dial would only add to its backlog.
    fn has_leases_at_risk(&self) -> bool {
        self.may_reclaim_leases() && (self.elapsed() < DEFAULT_LEASE_TTL || !self.has_seen_delays())
    }

    fn elapsed(&self) -> Duration {
        self.dialer.runtime.now().since(self.began)
    }

    /// Knocks, so that the dialer learns whether the address responds to knocks.
    async fn test_knock_support(&self) {
        let address = self.connector.address().get();
        match self.dialer.history.knock_support(&address) {
            KnockSupport::Unknown | KnockSupport::Refused => {
                self.dialer.knock(&address).await;
            }
            // If the peer closes every connection, a knock would only double its load.
            KnockSupport::Closed | KnockSupport::Responds => {}
        }
    }
}

//! Continues a TLS handshake after its `connection_timeout`.
//!
//! A server with a backlog of handshakes would never catch up if its clients started over after
//! each timeout. So [`Redial::dial_through_timeouts`] keeps the handshake, within limits.
//!
//! The address may instead have moved to a *successor*, a new primary. A *knock*, a few bytes on a
//! new connection, usually reveals that. But some proxies ignore knocks, so a dial is also added
//! after a number of timeouts. That number depends on whether knocks work at the address.

use std::{
    future::{pending, poll_fn},
    time::Duration,
};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, select},
    stream::FuturesUnordered,
};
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
    /// Dials, and reports each timeout instead of failing. If a successor becomes likely, this
    /// races the handshake against a new dial.
    pub(super) async fn dial_through_timeouts(&self) -> Result<Dialed> {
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
            if self.dial_count() >= MAX_DIALS {
                return Err(timed_out);
            }

            (self.on_timeout)(&timed_out);
            timeouts += 1;
            if self.has_moved() || self.should_dial_after(timeouts) {
                let (result, _slower) = select(handshake, self.dial_now()).await.factor_first();
                return result;
            }
        }
    }

    /// Whether this many timeouts of one handshake justify another dial.
    fn should_dial_after(&self, timeouts: u32) -> bool {
        match self.dialer.knocks.get(&self.connector.address().get()) {
            // No knock has ever had a reaction, so only a dial can find a successor in time.
            KnockSupport::Unknown if self.is_urgent() => true,
            KnockSupport::Unknown | KnockSupport::Refused | KnockSupport::Closed => {
                timeouts >= TIMEOUTS_IF_KNOCKS_UNPROVEN
            }
            // Knocks can still miss a successor, which matters only while leases can be saved.
            KnockSupport::Responds => self.may_save_leases() && timeouts >= TIMEOUTS_IF_KNOCKS_WORK,
        }
    }

    fn may_save_leases(&self) -> bool {
        if !self.is_urgent() {
            return false;
        }
        // A dial would then only add to the backlog.
        let is_long_backlog = self.elapsed() >= DEFAULT_LEASE_TTL && self.is_server_slow();
        !is_long_backlog
    }

    fn elapsed(&self) -> Duration {
        self.dialer.runtime.now().since(self.began)
    }

    /// Knocks, so that the dialer learns whether the address responds to knocks, and then never
    /// returns. This runs beside a dial, since a later knock would queue behind the whole backlog.
    pub(super) async fn test_knock_support(&self) -> Result<Dialed> {
        let address = self.connector.address().get();
        match self.dialer.knocks.get(&address) {
            KnockSupport::Unknown | KnockSupport::Refused => {
                self.dialer.knock(&address).await;
            }
            // If the peer closes every connection, a knock would only double its load.
            KnockSupport::Closed | KnockSupport::Responds => {}
        }
        pending().await
    }

    /// Fetches the credentials, and returns a handshake with the current address. That has no
    /// timeout, and records its progress as [evidence](super::evidence).
    pub(super) async fn begin_handshake(&self) -> Result<BoxFuture<'_, Result<Dialed>>> {
        let (address, moved) = self.connector.address().watch();
        let messages = self.purpose.clone().into_message_sender();
        let mut connecting = self.dialer.prepare(address.clone(), messages).await?;
        self.record_dial(address.clone());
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
}

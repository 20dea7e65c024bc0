//! The steps of the backend's health check on one server. They are unrelated to the probes of the
//! failure detector.
//!
//! - [`Node::probe`]: would the server grant a lock?
//! - [`Node::reconfirm`]: is there recent evidence that it is still the primary?
//! - [`Node::remaining_quarantine`]: for how long is it closed to new locks?

use std::{
    pin::{Pin, pin},
    time::Duration,
};

use futures::future::{Either, ready, select};
use leasehold::{__internal::join_all, Error, Result};

use super::{
    call::{RetryPolicy, RetryState},
    server::{FIRST_LANE, Node},
};
use crate::{
    error::{is_migrating, unexpected_reply},
    recovery::{Intent, Outcome},
    reply,
    scripts::Op,
};

impl Node {
    /// Runs a script on each connection, since a server that responds to `PING` may still be a
    /// replica, loading, stuck, or without memory for a lock. Returns how long the slowest response
    /// took.
    pub(crate) async fn probe(&self) -> Result<Duration> {
        // Waits for all responses, also after an error: a connection learns only from its own
        // response that its server is now a replica.
        let probes = (0..self.lane_count()).map(|lane| self.probe_connection(lane));
        let mut slowest = Duration::ZERO;
        for latency in join_all(probes).await {
            slowest = slowest.max(latency?);
        }
        Ok(slowest)
    }

    /// Retries a failed confirmation of the primary, as an acquire would. A process that is
    /// reported as unhealthy may get no requests, so it must recover without an acquire.
    pub(crate) async fn reconfirm(&self) -> Result<()> {
        if !self.registration().is_some_and(|registration| registration.is_unconfirmed()) {
            return Ok(());
        }

        let link = self.first_link().await?;
        let deadline = link.runtime().now() + self.connector.response_timeout();
        // Recovery confirms the primary before it admits an acquire, so pretend to send one.
        let send_nothing = |_epoch| ready(Ok(((), Outcome::Other)));
        let confirming = pin!(link.perform(Intent::Acquire, send_nothing));
        or_timeout(confirming, link.wait_until_overdue(deadline)).await.map(drop)
    }

    /// An upper bound on the remaining quarantine. It is zero only once queries succeed.
    pub(crate) async fn remaining_quarantine(&self) -> Result<Duration> {
        let Some(registration) = self.registration() else { return Ok(Duration::ZERO) };
        let recorded = registration.remaining_quarantine();
        if !recorded.is_zero() {
            return Ok(recorded);
        }

        // The recorded time ends up to a round trip early, so the server is asked whether the epoch
        // has really opened.
        let mut retries = RetryState::begin(self, RetryPolicy::UntilTimeout);
        loop {
            let link = retries.link(self, FIRST_LANE).await?;
            let remaining = {
                let asking = pin!(link.ask_remaining_quarantine(link.known_epoch_state()));
                or_timeout(asking, retries.timeout(self, &link)).await
            };
            match remaining {
                Ok(remaining) => return Ok(remaining),
                Err(error) => retries.retry_or_fail(self, error)?,
            }
        }
    }

    /// Runs the probe script on the connection with this index, and returns its latency.
    async fn probe_connection(&self, lane: usize) -> Result<Duration> {
        let link = self.link(lane).await?;
        let runtime = self.connector.runtime();
        let sent = runtime.now();

        let keys = [link.keyspace().probe()];
        let script = pin!(link.run(Op::Probe, &keys, &[]));
        // Like an acquire, the probe fails if the server's eviction settings are unsafe.
        let probing = pin!(link.run_if_fit(sent, script));
        let deadline = sent + self.connector.response_timeout();

        match or_timeout(probing, link.wait_until_overdue(deadline)).await {
            Ok(value) if reply::number(&value).is_some() => {}
            Ok(value) => return Err(unexpected_reply(&value)),
            // If only the slot of the probe's Redis key is migrating, the server is healthy.
            Err(error) if is_migrating(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(runtime.now().since(sent))
    }
}

/// Awaits `work`, unless `timeout` completes first with its error.
async fn or_timeout<T>(
    work: Pin<&mut impl Future<Output = Result<T>>>,
    timeout: impl Future<Output = Error>,
) -> Result<T> {
    match select(work, pin!(timeout)).await {
        Either::Left((result, _)) => result,
        Either::Right((timed_out, _)) => Err(timed_out),
    }
}

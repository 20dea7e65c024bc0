//! The periodic check of a server, which `watch.rs` schedules and `sign_off.rs` runs a last time.
//!
//! [`Node::check_server`] has three steps:
//!
//! 1. Follow any failover, to get a connection to the current primary.
//! 2. Send a *heartbeat*, which keeps this process in the server's registry.
//! 3. Reread the server's eviction settings.

use std::pin::pin;

use futures::FutureExt as _;
use leasehold::{Result, Timestamp};

use super::{link::Link, server::Node};
use crate::{connection::Ended, error::may_have_another_server, recovery::Setup};

/// Whether the heartbeat may be skipped.
#[derive(Clone, Copy)]
pub(super) enum SendHeartbeat {
    Always,
    /// A new connection that finds a new epoch reports to it with heartbeats of its own. If that
    /// has happened after this instant, another heartbeat is needless.
    UnlessReportedAfter(Timestamp),
}

/// The outcome of a check.
pub(super) struct Checked {
    pub(super) result: Result<()>,
    /// Signals the end of the heartbeat's connection. `None` if the check did not get that far.
    pub(super) connection_end: Option<Ended>,
}

impl Node {
    /// Sends only a heartbeat, without looking for a failover.
    pub(crate) async fn send_heartbeat(&self) -> Result<()> {
        self.first_link().await?.send_heartbeat(SendHeartbeat::Always).await
    }

    /// Runs the three steps. If they hang or fail, this looks for a new primary.
    pub(super) async fn check_server(&self, send: SendHeartbeat) -> Checked {
        let mut checked = self.with_failover_search(pin!(self.run_steps(send))).await;

        if checked.result.as_ref().is_err_and(may_have_another_server)
            && let Err(error) = self.connector.resolver().resolve(self.connector.address()).await
        {
            checked.result = Err(error);
        }
        checked
    }

    async fn run_steps(&self, send: SendHeartbeat) -> Checked {
        let link = match self.follow_failover().await {
            Ok(link) => link,
            Err(error) => return Checked { result: Err(error), connection_end: None },
        };
        let connection_end = Some(link.ended());

        let mut result = link.send_heartbeat(send).await;
        // An idle process has nothing to lose, and reads the settings with its next acquire.
        if result.is_ok() && !self.is_idle() {
            result = link.check_settings(link.runtime().now()).await.map(drop);
        }
        Checked { result, connection_end }
    }

    /// Returns a connection to the current primary.
    async fn follow_failover(&self) -> Result<Link> {
        let resolver = self.connector.resolver();
        resolver.watch(self.connector.address(), &*self.first_link().await?).await;
        // The Sentinels were just asked where the primary is, which confirms the primary too.
        if let Some(registration) = self.registration()
            && resolver.setup() == Setup::Sentinels
        {
            registration.query_majority().await;
        }

        // Get the connection again, since the server may have moved just now.
        self.first_link().await
    }
}

impl Link {
    /// Sends a heartbeat, and then does the work of recovery that was not urgent.
    async fn send_heartbeat(&self, send: SendHeartbeat) -> Result<()> {
        let Some(session) = self.session() else { return Ok(()) };
        let unless_reported_after = match send {
            SendHeartbeat::Always => None,
            SendHeartbeat::UnlessReportedAfter(instant) => Some(instant),
        };
        session.periodic_heartbeat(unless_reported_after).boxed().await
    }
}

//! Sends *heartbeats*, which keep this process in a server's registry.
//!
//! [`Node::check_server`] is the full routine, which `watch.rs` runs periodically and `sign_off.rs`
//! at the end. It also follows a failover, so that the heartbeat reaches the current primary, and
//! rereads the server's settings.

use std::pin::pin;

use futures::{FutureExt as _, future::select};
use leasehold::{Result, Timestamp};

use super::{link::Link, server::Node};
use crate::{connection::Ended, error::may_have_another_server, recovery::Setup};

impl Node {
    /// Sends only a heartbeat, without looking for a failover.
    pub(crate) async fn send_heartbeat(&self) -> Result<()> {
        let unless_reported_after = None;
        self.first_link().await?.send_heartbeat(unless_reported_after).await
    }

    /// Follows any failover, sends a heartbeat, and rereads the server's settings. If that hangs or
    /// fails, this looks for a new primary.
    ///
    /// `connection_end` is an output: the signal for the end of the heartbeat's connection. It is
    /// set even if the heartbeat fails. For `unless_reported_after`, see [`Link::send_heartbeat`].
    pub(super) async fn check_server(
        &self,
        unless_reported_after: Option<Timestamp>,
        connection_end: &mut Option<Ended>,
    ) -> Result<()> {
        let steps = pin!(self.run_check_steps(unless_reported_after, connection_end));
        // The lookups and the queries to the majority both run for as long as the steps do.
        let endless_lookups = self.look_up_primary_while_hung().boxed();
        let (result, lookups) =
            self.with_majority_queries(pin!(select(steps, endless_lookups))).await.factor_first();
        drop(lookups);

        if result.as_ref().is_err_and(may_have_another_server) {
            self.connector.resolver().resolve(self.connector.address()).await?;
        }
        result
    }

    async fn run_check_steps(
        &self,
        unless_reported_after: Option<Timestamp>,
        connection_end: &mut Option<Ended>,
    ) -> Result<()> {
        // Follow a failover.
        let resolver = self.connector.resolver();
        resolver.watch(self.connector.address(), &*self.first_link().await?).await;
        // The Sentinels were just asked where the primary is, which confirms the primary too.
        if let Some(registration) = self.registration()
            && resolver.setup() == Setup::Sentinels
        {
            registration.query_majority().await;
        }

        // Get the connection again, since the server may have moved just now.
        let link = self.first_link().await?;
        *connection_end = Some(link.ended());
        link.send_heartbeat(unless_reported_after).await?;

        // An idle process has nothing to lose, and reads the settings with its next acquire.
        if !self.is_idle() {
            link.check_settings(link.runtime().now()).await?;
        }
        Ok(())
    }
}

impl Link {
    /// Sends a heartbeat, and then does the work of recovery that was not urgent.
    ///
    /// A new connection that finds a new epoch reports to it with heartbeats of its own. If that
    /// has happened after `unless_reported_after`, this one is skipped. With `None`, it never is.
    async fn send_heartbeat(&self, unless_reported_after: Option<Timestamp>) -> Result<()> {
        let Some(session) = self.session() else { return Ok(()) };
        session.periodic_heartbeat(unless_reported_after).boxed().await
    }
}

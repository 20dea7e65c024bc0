//! The background loop that watches a server: it follows failovers, reconnects at once after a
//! restart, and sends the heartbeats that keep this process in the server's registry.
//!
//! [`keep_watching`] runs [`Node::check_server`] every few seconds, and at once when the connection
//! ends. If the checks keep failing on an open connection, [`Failures`] replaces that connection.

use std::{pin::pin, sync::Weak, time::Duration};

use futures::{FutureExt as _, future::select};
use leasehold::{Error, Result, Runtime, Timestamp, observe};

use super::server::Node;
use crate::{
    connection::Ended, error::may_have_another_server, recovery::Setup, timing::HEARTBEAT_INTERVAL,
};

/// The delay after a failed check. Many processes may fail at the same time, and all must be back
/// within the shortest quarantine.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The largest fraction by which a delay is randomly shortened.
const MAX_JITTER: f64 = 0.2;

/// For how long the checks may fail on a connection before that is replaced. If this does not help,
/// the next connection gets twice as long, up to the maximum.
const INITIAL_FAILURE_TOLERANCE: Duration = Duration::from_secs(2);
const MAX_FAILURE_TOLERANCE: Duration = Duration::from_secs(60);

/// Checks the server repeatedly. The node is held only during a check, and this returns `None` once
/// the node is dropped.
pub(super) async fn keep_watching(weak: Weak<Node>) -> Option<()> {
    let mut node = weak.upgrade()?;
    let runtime = node.connector.runtime().clone();
    // Recovery notifies this when it needs a heartbeat early.
    let heartbeat_request =
        node.registration().map(|registration| registration.heartbeat_is_due()).unwrap_or_default();
    // The signal for the end of the connection that was used last.
    let mut connection_end = node.first_link().await.ok().map(|link| link.ended());
    let mut failures = None::<Failures>;

    loop {
        let usual_delay = node.heartbeat_delay();
        let delay = if failures.is_some() { RETRY_DELAY } else { usual_delay };
        let jitter = if node.is_idle() { 0.0 } else { runtime.entropy().unit() * MAX_JITTER };
        drop(node);

        let delay = delay.mul_f64(1.0 - jitter);
        select(
            pin!(heartbeat_request.notified()),
            pin!(sleep_while_connected(&runtime, delay, &mut connection_end)),
        )
        .await;

        node = weak.upgrade()?;
        node.move_registry_if_stuck();
        match node.check_server(Some(runtime.now()), &mut connection_end).await {
            Ok(()) => {
                failures = None;
                node.search_for_successor();
            }
            Err(error) => {
                failures.get_or_insert_default().record(&node, &error, connection_end.as_ref());
            }
        }
    }
}

/// Sleeps for `delay`, or until the connection ends. This consumes the signal, so that an ended
/// connection cuts only one sleep short.
fn sleep_while_connected(
    runtime: &Runtime,
    delay: Duration,
    connection_end: &mut Option<Ended>,
) -> impl Future<Output = ()> {
    let sleep = runtime.sleep(delay);
    async move {
        match connection_end.take() {
            Some(end) => drop(select(pin!(end.wait()), sleep).await),
            None => sleep.await,
        }
    }
}

impl Node {
    /// Whether the server's registry shows that this process holds nothing there.
    pub(crate) fn is_idle(&self) -> bool {
        self.registration().is_some_and(|registration| registration.is_idle())
    }

    fn heartbeat_delay(&self) -> Duration {
        self.registration()
            .map_or(HEARTBEAT_INTERVAL, |registration| registration.heartbeat_delay())
    }

    /// In a Cluster, moves the registry to another slot if recovery can't use its current one.
    fn move_registry_if_stuck(&self) {
        if let Some(registration) = self.registration()
            && let Some(slot) = registration.take_stuck_slot()
        {
            self.connector.resolver().move_registry(slot);
        }
    }

    /// Runs [`follow_and_send_heartbeat`](Self::follow_and_send_heartbeat), and looks for a new
    /// primary if that takes long, or fails in a way that suggests a failover.
    pub(super) async fn check_server(
        &self,
        unless_reported_after: Option<Timestamp>,
        connection_end: &mut Option<Ended>,
    ) -> Result<()> {
        let heartbeat = pin!(self.follow_and_send_heartbeat(unless_reported_after, connection_end));
        let endless_lookups = self.look_up_primary_while_hung().boxed();
        let (result, lookups) = self
            .with_majority_queries(pin!(select(heartbeat, endless_lookups)))
            .await
            .factor_first();
        drop(lookups);

        if result.as_ref().is_err_and(may_have_another_server) {
            self.connector.resolver().resolve(self.connector.address()).await?;
        }
        result
    }

    /// Follows any failover, sends a heartbeat, and rereads the server's settings. The heartbeat is
    /// skipped if this process has reported to a new epoch since `unless_reported_after`.
    ///
    /// `connection_end` is set to the signal of the heartbeat's connection, even if that fails.
    async fn follow_and_send_heartbeat(
        &self,
        unless_reported_after: Option<Timestamp>,
        connection_end: &mut Option<Ended>,
    ) -> Result<()> {
        let resolver = self.connector.resolver();
        resolver.watch(self.connector.address(), &*self.first_link().await?).await;
        // The Sentinels were just asked where the primary is, which confirms the primary too.
        if let Some(registration) = self.registration()
            && resolver.setup() == Setup::Sentinels
        {
            registration.query_majority().await;
        }

        // The server may have moved just now. A new connection reclaims this process's leases.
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

/// The checks that have failed in a row.
#[derive(Default)]
struct Failures {
    /// When the first one failed on the current connection.
    since: Option<Timestamp>,
    /// How often the connections were replaced because of them.
    reconnects: u32,
}

impl Failures {
    /// Records a failed check, and replaces the connections if the checks keep failing. A proxy may
    /// reject everything on an old connection, but serve a new one.
    fn record(&mut self, node: &Node, error: &Error, connection_end: Option<&Ended>) {
        observe::debug!(%error, "heartbeat failed");
        let is_disconnected = connection_end.is_none_or(Ended::has_ended);
        // The nodes of a Cluster that is down should spend their time on the election, not on
        // handshakes.
        if is_disconnected || error.code() == Some("CLUSTERDOWN") {
            self.since = None;
            return;
        }

        let now = node.connector.runtime().now();
        let first_failure = *self.since.get_or_insert(now);
        if now.since(first_failure) < self.tolerance() {
            return;
        }

        let address = node.connector.address();
        if self.reconnects == 0 {
            let server = address.to_string();
            let error = error as &dyn std::error::Error;
            observe::warn!(server, error, "the heartbeat keeps failing: connecting again");
        }
        self.since = None;
        self.reconnects = self.reconnects.saturating_add(1);
        address.reconnect();
    }

    fn tolerance(&self) -> Duration {
        let factor = 2_u32.saturating_pow(self.reconnects);
        INITIAL_FAILURE_TOLERANCE.saturating_mul(factor).min(MAX_FAILURE_TOLERANCE)
    }
}

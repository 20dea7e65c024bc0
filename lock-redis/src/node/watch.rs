//! The background loop that decides when a server is checked, and reacts to the result.
//!
//! A *check* ([`Node::check_server`]) follows any failover, reconnects if needed, and sends a
//! heartbeat. [`keep_watching`] runs one every few seconds, and at once when the connection ends or
//! recovery asks for it. If the checks keep failing on an open connection, [`Failures`] replaces
//! that connection.
//!
//! The loop also starts two rare jobs when recovery has asked for them: moving the registry to
//! another Cluster slot, and the search in `successor.rs`.

use std::{pin::pin, sync::Weak, time::Duration};

use futures::future::select;
use leasehold::{Error, Runtime, Timestamp, observe};

use super::{check::SendHeartbeat, server::Node};
use crate::{connection::Ended, timing::HEARTBEAT_INTERVAL};

/// The delay after a failed check. After a restart, the checks of many processes may fail at once,
/// and all must succeed before the quarantine ends.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The largest fraction by which a delay is randomly shortened.
const MAX_JITTER: f64 = 0.2;

/// For how long the checks may fail on a connection before it is replaced. Each further connection
/// gets twice as long, up to the maximum.
const INITIAL_FAILURE_TOLERANCE: Duration = Duration::from_secs(2);
const MAX_FAILURE_TOLERANCE: Duration = Duration::from_secs(60);

/// Checks the server until the node is dropped. Between the checks, this holds it only weakly.
pub(super) async fn keep_watching(weak: Weak<Node>) {
    let Some(mut node) = weak.upgrade() else { return };
    let runtime = node.connector.runtime().clone();
    // Recovery notifies this when it needs a heartbeat early. Without recovery, nothing does.
    let heartbeat_request =
        node.registration().map(|registration| registration.heartbeat_signal()).unwrap_or_default();
    // Signals the end of the connection. Each sleep takes it, and each check sets it again.
    let mut connection_end = node.first_link().await.ok().map(|link| link.ended());
    // `None` unless the last check has failed.
    let mut failures = None::<Failures>;

    loop {
        let usual_delay = node.heartbeat_delay();
        let delay = if failures.is_some() { RETRY_DELAY } else { usual_delay };
        // Jitter spreads the heartbeats of many processes. An idle process needs none.
        let jitter = if node.is_idle() { 0.0 } else { runtime.entropy().unit() * MAX_JITTER };
        drop(node);

        let delay = delay.mul_f64(1.0 - jitter);
        select(
            pin!(heartbeat_request.notified()),
            pin!(sleep_while_connected(&runtime, delay, &mut connection_end)),
        )
        .await;

        let Some(upgraded) = weak.upgrade() else { return };
        node = upgraded;
        node.move_registry_if_stuck();
        // If the check has to reconnect, the new connection may send the heartbeat itself.
        let checked = node.check_server(SendHeartbeat::UnlessReportedAfter(runtime.now())).await;
        connection_end = checked.connection_end.or(connection_end);
        match checked.result {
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
    /// Whether this process has no registry entry, lease or waiter on the server.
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
}

/// The checks that have failed in a row.
#[derive(Default)]
struct Failures {
    /// When the first one failed on the current connection. `None` if none counts against it yet.
    since: Option<Timestamp>,
    /// How often the connections were replaced because of them.
    reconnects: u32,
}

impl Failures {
    /// Records a failed check, and replaces the connections if the checks keep failing. A proxy may
    /// reject everything on an old connection, but serve a new one.
    fn record(&mut self, node: &Node, error: &Error, connection_end: Option<&Ended>) {
        observe::debug!(%error, "heartbeat failed");
        // Without an open connection, there is nothing to replace.
        let is_disconnected = connection_end.is_none_or(Ended::has_ended);
        // A Cluster that is down should spend its time on the election, not on handshakes.
        let is_cluster_down = error.code() == Some("CLUSTERDOWN");
        if is_disconnected || is_cluster_down {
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

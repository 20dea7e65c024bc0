//! The background loops that do recovery's work between heartbeats.
//!
//! - [`run_timer`] writes this process's *manifest*, the list of its leases, or has the primary
//!   confirmed, whenever recovery finds that due.
//! - [`keep_confirming_primary`] lets the replicas confirm the primary while the Sentinels don't.
//! - [`keep_reading_manifests`] copies the manifests of other processes, so that this one can
//!   reclaim their leases if they are absent.
//!
//! Each loop holds its node only while it works, and returns `None` once the node is dropped.

use std::sync::Weak;

use futures::FutureExt as _;
use leasehold::{Result, observe, timeout_at};

use super::server::{FIRST_LANE, Node};
use crate::{
    recovery::{Timer, TimerAction},
    timing::{HEARTBEAT_INTERVAL, REPLICA_HEARTBEAT_INTERVAL},
};

impl Node {
    /// Writes the manifest now, if this process publishes one. A failure is only logged, since
    /// [`run_timer`] tries again in a moment.
    pub(crate) async fn update_manifest(&self) {
        if self.registration().is_some_and(|registration| registration.publishes_manifest())
            && let Err(error) = self.send_manifest_heartbeat().await
        {
            observe::debug!(%error, "the manifest was not updated");
        }
    }

    /// Sends an extra heartbeat, which also writes the manifest.
    async fn send_manifest_heartbeat(&self) -> Result<()> {
        let link = self.first_link().await?;
        let Some(session) = link.session() else { return Ok(()) };
        session.publish().boxed().await
    }
}

/// Fires one of the timers of `recovery/decisions/timers.rs` repeatedly, and runs its actions:
/// writing the manifest, or asking the Sentinels or the Cluster which server is the primary.
pub(super) async fn run_timer(weak: Weak<Node>, timer: Timer) -> Option<()> {
    let runtime = weak.upgrade()?.connector.runtime().clone();
    loop {
        let node = weak.upgrade()?;
        let registration = node.registration()?;
        let (action, fire_again_by, mut lease_changes) = registration.fire_timer(timer);
        match action {
            Some(TimerAction::Publish) => node.update_manifest().await,
            Some(TimerAction::QueryMajority(until)) => {
                timeout_at(runtime.clock(), until, registration.query_majority()).await;
            }
            None => {}
        }
        drop(node);

        let fire_at = match fire_again_by {
            Some(deadline) => deadline.min(runtime.now() + Timer::TIMER_INTERVAL),
            // Nothing can become due until a lease changes.
            None => {
                lease_changes.changed().await.ok()?;
                runtime.now() + Timer::TIMER_INTERVAL
            }
        };
        runtime.sleep_until(fire_at).await;
    }
}

/// Sends extra heartbeats while the Sentinels don't confirm that the server is still the primary.
/// Its replicas confirm that instead, by acknowledging those writes. The regular heartbeat would be
/// too infrequent, since it waits for the Sentinels first.
pub(super) async fn keep_confirming_primary(weak: Weak<Node>) -> Option<()> {
    let runtime = weak.upgrade()?.connector.runtime().clone();
    loop {
        let node = weak.upgrade()?;
        let now = runtime.now();
        let wake_at = match node.registration()?.heartbeat_due_for_replicas() {
            Some(due) if due <= now => {
                // Errors are left to the regular heartbeat in `watch.rs`.
                let _result = node.send_manifest_heartbeat().await;
                now + REPLICA_HEARTBEAT_INTERVAL
            }
            Some(due) => due,
            None => now + HEARTBEAT_INTERVAL,
        };

        drop(node);
        runtime.sleep_until(wake_at).await;
    }
}

/// Reads the pieces of other processes' manifests as soon as they are known to be missing from this
/// process's copies. This sends no heartbeat, since many processes may be reconnecting at once.
pub(super) async fn keep_reading_manifests(weak: Weak<Node>) -> Option<()> {
    let missing_pieces_signal = weak.upgrade()?.registration()?.missing_pieces_signal();
    loop {
        missing_pieces_signal.notified().await;
        // Without a connection, this starts a reconnect, and the next heartbeat reads the pieces.
        if let Some(link) = weak.upgrade()?.try_link(FIRST_LANE) {
            link.session()?.read_missing_pieces().await;
        }
    }
}

//! The loops that do recovery's work between heartbeats.
//!
//! [`run_timer`] writes the manifest or asks the majority when `recovery/decisions/timers.rs` says
//! so. [`keep_confirmed`] sends extra heartbeats while only the replicas confirm the primary. Both
//! return `None` when their node is dropped.

use std::sync::Weak;

use leasehold::{observe, timeout_at};

use super::server::Node;
use crate::{
    recovery::{Timer, TimerAction},
    timing::{HEARTBEAT_INTERVAL, REPLICA_HEARTBEAT_INTERVAL},
};

impl Node {
    /// Writes the manifest of this process now. If that fails, its timer tries again in a moment.
    pub(crate) async fn update_manifest(&self) {
        if self.registration().is_some_and(|registration| registration.publishes_manifest())
            && let Err(error) = self.publish().await
        {
            observe::debug!(%error, "the manifest was not updated");
        }
    }
}

/// Fires a timer repeatedly and runs its actions, until the node is dropped.
pub(super) async fn run_timer(weak: Weak<Node>, timer: Timer) -> Option<()> {
    let runtime = weak.upgrade()?.connector.runtime().clone();
    loop {
        let node = weak.upgrade()?;
        let (action, next, mut change) = node.registration()?.fire_timer(timer);
        match action {
            Some(TimerAction::Publish) => node.update_manifest().await,
            Some(TimerAction::QueryMajority(until)) => {
                timeout_at(runtime.clock(), until, node.registration()?.query_majority()).await;
            }
            None => {}
        }
        drop(node);

        if next.is_none() {
            change.changed().await.ok()?;
        }
        let tick = runtime.now() + Timer::TIMER_INTERVAL;
        runtime.sleep_until(next.map_or(tick, |next| next.min(tick))).await;
    }
}

/// Lets the replicas confirm the primary while the Sentinels don't. The regular heartbeat would be
/// too infrequent, since it waits for the Sentinels first. Ends when the node is dropped.
pub(super) async fn keep_confirmed(weak: Weak<Node>) -> Option<()> {
    let runtime = weak.upgrade()?.connector.runtime().clone();
    loop {
        let node = weak.upgrade()?;
        let now = runtime.now();
        let mut due =
            node.registration()?.replicas_need_heartbeat().unwrap_or(now + HEARTBEAT_INTERVAL);
        if due <= now {
            // The usual heartbeat deals with a failure.
            let _failed = node.publish().await;
            due = now + REPLICA_HEARTBEAT_INTERVAL;
        }

        drop(node);
        runtime.sleep_until(due).await;
    }
}

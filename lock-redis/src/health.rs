//! Checks whether the server can grant locks now, or as soon as its quarantine ends.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use leasehold::Result;

use crate::{backend::RedisBackend, topology::Nodes};

/// What a successful health check found: how fast the server answers, and when it grants new locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Health {
    /// How long the slowest connection took to answer.
    pub round_trip: Duration,
    /// How much longer the server may be in quarantine, in which it grants no new locks. Zero if it
    /// is in none.
    pub quarantine: Duration,
}

impl RedisBackend {
    /// Checks whether a lock can be taken now, with one round trip on each connection, on every
    /// primary of a Cluster. A readiness probe can call it every second. Don't use it as a liveness
    /// probe: restarting this process would not repair the server.
    ///
    /// # Errors
    /// The error that an acquire would fail with: the server can't be reached or does not answer,
    /// is a replica, has no memory or too few replicas, or refuses this user. During a quarantine
    /// it succeeds, and [`Health::quarantine`] is how long new locks still wait.
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn health(&self) -> Result<Health> {
        self.health_boxed().await
    }

    /// In a box, this is compiled here and not in the caller's crate.
    fn health_boxed(&self) -> BoxFuture<'_, Result<Health>> {
        Box::pin(async move {
            let checked = self.run(|core| async move { health(&core.nodes).await }).await;
            checked.map_err(|error| error.with_operation("health"))
        })
    }
}

/// The slowest answer and the longest quarantine of all servers, or the first error.
fn health(nodes: &Nodes) -> BoxFuture<'_, Result<Health>> {
    Box::pin(async move {
        nodes.ensure_all_slots_are_served()?;
        let nodes = nodes.all();

        let mut health = Health { round_trip: Duration::ZERO, quarantine: Duration::ZERO };
        for (node, took) in nodes.iter().zip(join_all(nodes.iter().map(|node| node.probe())).await)
        {
            health.round_trip = health.round_trip.max(took?);
            let left = node.registration().map(|registration| registration.remaining_quarantine());
            health.quarantine = health.quarantine.max(left.unwrap_or_default());
        }
        Ok(health)
    })
}

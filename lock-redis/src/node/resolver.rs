//! The trait for discovering the current address of a server.

use std::time::Duration;

use async_trait::async_trait;
use leasehold::Result;

use crate::{
    connection::{Address, Commands, Connection},
    fitness::Finding,
    info::ServerInfo,
    recovery::Majority,
};

/// Tracks a server's address through failovers. The default methods suit a fixed address.
#[async_trait]
pub(crate) trait Resolver: Majority {
    /// Updates the address. Called before connecting, and after a redirect to another server.
    async fn resolve(&self, _address: &Address) -> Result<()> {
        Ok(())
    }

    /// Rejects a new connection that has reached the wrong server. If `is_holder` is set, a
    /// doubtful server is accepted too, so that the process can reclaim its leases there.
    async fn verify(&self, _socket: &Commands, _info: &ServerInfo, _is_holder: bool) -> Result<()> {
        Ok(())
    }

    /// Looks for a failover that this connection does not show. Called every few seconds.
    async fn watch(&self, _address: &Address, _connection: &Connection) {}

    /// For how long the primary must be silent before it is replaced, if the resolver knows that.
    fn failover_timeout(&self) -> Option<Duration> {
        None
    }

    /// The preflight's finding about the Sentinels or nodes that decide a failover, if any.
    fn finding(&self) -> Option<Finding> {
        None
    }

    /// The number of the server's shard, if it is a primary of a Cluster.
    fn shard(&self) -> Option<usize> {
        None
    }

    /// Moves the server's registry to a Redis key in another Cluster slot, if it is in the stuck
    /// one.
    fn move_registry(&self, _stuck_slot: usize) {}
}

/// The resolver for the fixed address in the URL.
pub(crate) struct Fixed;

impl Resolver for Fixed {}

impl Majority for Fixed {}

//! The trait for discovering the current address of a server.
//!
//! Each `Connector` has a [`Resolver`]. `topology` implements it for Sentinel and for the shards of
//! a Cluster, and [`Fixed`] for a single address.

use std::time::Duration;

use async_trait::async_trait;
use leasehold::Result;

use crate::{
    connection::{Address, Commands, Connection},
    fitness::Finding,
    info::ServerInfo,
    recovery::Majority,
};

/// Tracks a server's address through failovers. The default methods suit a fixed address. The
/// supertrait lets recovery ask the Sentinels or the Cluster which server is the primary.
#[async_trait]
pub(crate) trait Resolver: Majority {
    /// Updates the address. Called before connecting, and after a redirect to another server.
    async fn resolve(&self, _address: &Address) -> Result<()> {
        Ok(())
    }

    /// Rejects a new connection that has reached the wrong server. If this process holds leases
    /// (`is_holder`), a server that is not yet known as the primary may be accepted too, so that
    /// the process can reclaim them there.
    async fn verify(&self, _socket: &Commands, _info: &ServerInfo, _is_holder: bool) -> Result<()> {
        Ok(())
    }

    /// Looks for a failover that this connection does not show. Called every few seconds.
    async fn watch(&self, _address: &Address, _connection: &Connection) {}

    /// For how long the primary must be silent before it is replaced, if the resolver knows that.
    fn failover_timeout(&self) -> Option<Duration> {
        None
    }

    /// A problem with the Sentinels or nodes that decide a failover, for the preflight's report.
    fn finding(&self) -> Option<Finding> {
        None
    }

    /// The number of the server's shard, if it is a primary of a Cluster.
    fn shard(&self) -> Option<usize> {
        None
    }

    /// Moves the server's registry to another Cluster slot if it is in `stuck_slot`, which has
    /// become unusable.
    fn move_registry(&self, _stuck_slot: usize) {}
}

/// The resolver for the fixed address in the URL.
pub(crate) struct Fixed;

impl Resolver for Fixed {}

impl Majority for Fixed {}

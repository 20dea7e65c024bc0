//! Tests the backend on a Redis Cluster.

mod conformance;
mod failover;
mod identity;
mod listing;
mod slot_migration;

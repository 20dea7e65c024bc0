//! The keys are spread over the servers of a Redis Cluster, and nobody notices.

mod conformance;
mod failover;
mod identity;
mod listing;
mod slot_migration;

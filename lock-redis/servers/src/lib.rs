//! Redis and Valkey servers that tests, examples and benches start for themselves: one alone, one that speaks TLS, or a Cluster.
//! And PostgreSQL: alone, with a standby, or behind PgBouncer.
#![allow(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "a test's helper fails by a panic"
)]

pub mod cluster;
pub mod postgres;
pub mod resp;
#[cfg(feature = "tls")]
pub mod secured;
pub mod server;

pub use postgres::PostgresServer;
pub use server::{RedisServer, free_port, until};

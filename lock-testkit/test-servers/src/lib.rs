#![doc = include_str!("../README.md")]
#![allow(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "a test's helper fails by a panic"
)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod cluster;
mod folder;
#[cfg(feature = "log")]
mod log;
pub mod postgres;
mod process;
mod relay;
pub mod resp;
#[cfg(feature = "tls")]
pub mod secured;
pub mod server;
#[doc(hidden)]
pub mod sharded;
#[doc(hidden)]
pub mod starved;

#[cfg(feature = "log")]
pub use log::Log;
pub use postgres::PostgresServer;
pub use relay::Relay;
pub use server::{RedisServer, free_port, until};

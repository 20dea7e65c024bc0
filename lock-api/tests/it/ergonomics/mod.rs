//! Tests that the public types fit into ordinary programs: as strings, in structs, in tasks, with
//! `?`, and in configuration files.

mod combinators;
mod defaults;
mod errors;
mod key_conversions;
mod leader_tasks;
#[cfg(feature = "macros")]
mod measured_sizes;
mod requests;
mod send_sync;
#[cfg(feature = "serde")]
mod serde_config;
#[cfg(feature = "macros")]
mod sizes;

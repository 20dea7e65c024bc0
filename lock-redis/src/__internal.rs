//! What only the testkit uses, to run this backend in its simulator. It is no part of the
//! interface, and can change in any release: the testkit requires exactly its own version.

use std::sync::Arc;

use crate::config::RedisConfig;
pub use crate::config::{Machine, Socket};

/// The same settings for a process on a simulated machine.
pub fn on_machine(mut config: RedisConfig, machine: Arc<dyn Machine>) -> RedisConfig {
    config.machine = Some(machine);
    config
}

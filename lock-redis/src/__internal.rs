//! What only the testkit uses, to run this backend in its simulator. It is no part of the
//! interface, and can change in any release: the testkit requires exactly its own version.

use std::sync::Arc;

use leasehold::__internal::Timeout;

use crate::config::RedisConfig;
pub use crate::config::{Machine, Socket};

/// The same settings for the command: a single call waits for its answer while the server is seen
/// to hold it back, as in a pause of writes. A `response_timeout` that the user has set still
/// holds.
pub const fn outwaiting_stalls(mut config: RedisConfig) -> RedisConfig {
    config.outwaits_stalls = matches!(config.response_timeout, Timeout::Default(_));
    config
}

/// The same settings for a process on a simulated machine.
pub fn on_machine(mut config: RedisConfig, machine: Arc<dyn Machine>) -> RedisConfig {
    config.machine = Some(machine);
    config
}

/// The same settings for the command, whose options say how long it waits: `connect` waits only
/// for the shortest quarantines.
pub const fn connecting_briefly(mut config: RedisConfig) -> RedisConfig {
    config.outlasts_quarantine = false;
    config
}

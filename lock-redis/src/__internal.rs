//! What only the testkit and the command use. It is no part of the interface, and can change in any
//! release: they require exactly their own version.

use std::{sync::Arc, time::Duration};

use leasehold::__internal::Timeout;

use crate::config::RedisConfig;
pub use crate::config::{Machine, Socket};

/// The same settings for the command, whose options say how long it waits.
///
/// `connect` waits only for the shortest quarantines. A single call waits for its response while
/// the server is seen to hold it back, as in a pause of writes, unless `response_timeout` is set.
pub const fn for_the_command(mut config: RedisConfig) -> RedisConfig {
    config.outlasts_quarantine = false;
    config.outwaits_stalls = matches!(config.response_timeout, Timeout::Default(_));
    config
}

/// The shortest quarantine that a heartbeat asks for.
pub const SHORTEST_QUARANTINE: Duration = crate::timing::SHORTEST_QUARANTINE;

/// Which argument of a heartbeat is the quarantine that it asks for, in µs.
pub const LEAST_QUARANTINE_INDEX: usize = crate::args::LEAST_QUARANTINE_INDEX;

/// The same settings for a process on a simulated machine.
pub fn on_machine(mut config: RedisConfig, machine: Arc<dyn Machine>) -> RedisConfig {
    config.machine = Some(machine);
    config
}

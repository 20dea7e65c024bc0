//! Items for the testkit and the CLI. They are not public API, and can change in any release,
//! because both crates require this exact version.

use std::{sync::Arc, time::Duration};

use leasehold_net::Timeout;

use crate::config::RedisConfig;
pub use crate::config::{Machine, Socket};

/// Adapts a configuration for the CLI, whose flags determine how long it waits.
pub const fn for_the_command(mut config: RedisConfig) -> RedisConfig {
    // `connect` returns without waiting for a long quarantine to end.
    config.outlasts_quarantine = false;
    // A call waits out a pause of the server's writes, unless the user has set a timeout.
    config.outwaits_stalls = matches!(config.response_timeout, Timeout::Default(_));
    config
}

/// Adapts a configuration for a command of the CLI that takes no lock.
///
/// Such a command never ends a quarantine for other processes, because they may be configured to
/// need a longer one. It does not subscribe when it connects either.
pub const fn for_queries(config: RedisConfig) -> RedisConfig {
    let mut config = for_the_command(config);
    config.only_queries = true;
    config
}

/// The shortest quarantine that a heartbeat requests.
pub const SHORTEST_QUARANTINE: Duration = crate::timing::SHORTEST_QUARANTINE;

/// The index of the heartbeat argument that holds the requested quarantine, in µs. See
/// `recovery/decisions/heartbeat_args.rs`.
pub const LEAST_QUARANTINE_INDEX: usize = 6;

/// Makes a configuration use a simulated machine.
pub fn on_machine(mut config: RedisConfig, machine: Arc<dyn Machine>) -> RedisConfig {
    config.machine = Some(machine);
    config
}

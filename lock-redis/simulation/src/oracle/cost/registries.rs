//! Checks that a registry lists only processes that may hold leases.

use std::time::Duration;

use crate::{
    client_log::Acquisition,
    oracle::{facts::Facts, observations::Heartbeat, safety::manifests::SETTLE_TIME},
    setup::Setup,
    workload_config::{Role, WorkloadConfig},
};

/// How long an entry can outlast a quarantine. Its process takes up to 1 s to notice the end, and
/// only its next periodic heartbeat, 3 s later, removes the entry.
const REMOVAL_TIME: Duration = Duration::from_secs(4);

/// An idle process must leave a standalone server's registry, or a restart would wait for it.
pub(super) fn needless_entry(facts: &Facts<'_>, workload: &WorkloadConfig) -> Option<String> {
    let is_needless = |beat: &&Heartbeat| {
        let is_recent = |acquisition: &Acquisition| {
            acquisition.process.client == beat.client
                && acquisition.requested_at <= beat.at
                && acquisition.end.is_none_or(|end| end.at + SETTLE_TIME > beat.at)
        };
        !beat.registered_for.is_zero()
            && facts.deployment.setup == Setup::One
            && workload.role(beat.client) == Role::Idle
            && !facts.acquisitions().any(is_recent)
            && facts.is_fault_free(beat.at, beat.at)
            && !facts.has_quarantine(beat.at.saturating_sub(REMOVAL_TIME), beat.at)
    };

    let beat = facts.heartbeats().find(is_needless)?;
    Some(format!("an idle process stays in the registry: {beat:?}"))
}

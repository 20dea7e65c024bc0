//! The rules for the registry of a server as a whole.

use super::{assumption::Facts, events::Heartbeat, manifests::TO_SETTLE, terms::is_calm};
use crate::{
    book::Tenure,
    habits::{Role, WorkloadConfig},
    setup::Setup,
};

/// Describes a server whose processes use different registries. Each would open without the absent
/// holders of the other.
pub(super) fn split(facts: &Facts<'_>) -> Option<String> {
    let at = facts.seen.registry_changes.iter().find(|&&at| {
        let from = at.saturating_sub(TO_SETTLE);
        !facts.faults.touch(from, at) && facts.are_servers_serving(from, at)
    })?;
    Some(format!("a server has two registries: at {at:?}"))
}

/// Describes an idle process that one server keeps in its registry. A restart would wait for it.
pub(super) fn needless_entry(facts: &Facts<'_>, habits: &WorkloadConfig) -> Option<String> {
    let is_needless = |beat: &&Heartbeat| {
        let is_recent = |tenure: &Tenure| {
            tenure.process.0 == beat.client
                && tenure.requested_at <= beat.at
                && tenure.end.is_none_or(|end| end.at + TO_SETTLE > beat.at)
        };
        beat.is_registered
            && facts.site.setup == Setup::One
            && habits.role(beat.client) == Role::Idle
            && !facts.pages.tenures.iter().any(is_recent)
            && is_calm(facts, beat.at, beat.at)
    };

    let beat = facts.seen.heartbeats.iter().find(is_needless)?;
    Some(format!("an idle process stays in the registry: {beat:?}"))
}

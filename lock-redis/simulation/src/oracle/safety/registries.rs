//! Checks that each server has one registry.

use super::manifests::SETTLE_TIME;
use crate::oracle::facts::Facts;

/// All processes of a server must use the same registry. Otherwise each registry would open without
/// waiting for the absent holders of the other.
pub(super) fn split(facts: &Facts<'_>) -> Option<String> {
    let at = facts.observed.registry_changes.iter().find(|&&at| {
        let from = at.saturating_sub(SETTLE_TIME);
        !facts.faults.overlaps(from, at) && facts.are_servers_serving(from, at)
    })?;
    Some(format!("a server has two registries: at {at:?}"))
}

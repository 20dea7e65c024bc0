//! Checks that a key stays locked for its minimum hold, even if nobody else requests it.

use crate::{
    client_log::{Acquisition, Time},
    oracle::{facts::Facts, monitor::Inspection},
    setup::Setup,
    theme::Theme,
};

impl Inspection<'_> {
    /// Records when an open server first lacks a lease that had a minimum hold.
    pub(in crate::oracle) fn record_holds(&mut self) {
        for (index, acquisition) in self.log.acquisitions.iter().enumerate() {
            let Acquisition { key, options, acquired, .. } = *acquisition;
            let applies = acquired.is_some()
                && !options.min_hold.is_zero()
                && self.state.observed.leases[index].first_absent.is_none();
            if applies && self.granting_servers(key).any(|server| !self.has_lease(server, index)) {
                self.state.observed.leases[index].first_absent = Some(self.now);
            }
        }
    }
}

/// A lease must stay on the server until its minimum hold has passed.
pub(super) fn ends_early(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, process, requested_at, end, .. } = facts.log.acquisitions[index];
    let at = facts.observed.leases[index].first_absent.filter(|_| !options.hands_over)?;
    let granted = facts.grant(index)?.at;
    let is_fault_free = facts.is_fault_free(granted, at);

    let is_confirmed =
        end.is_some_and(|end| end.released_at().is_some_and(|at| at < end.valid_until));

    // The rule applies if the server has kept the hold, or its process had to restore it.
    let is_stored = facts.keeps_data(requested_at, at) && facts.clock_steps.is_empty();
    let is_reclaimed = facts.deployment.setup == Setup::One
        && is_confirmed
        && (facts.is_in_contact(process, granted, at)
            || facts.deployment.theme == Theme::WornConnections)
        && facts.is_promised(index, at);

    let applies = (is_fault_free || is_stored || is_reclaimed) && !facts.may_be_revoked(index, at);
    (applies && at < granted + options.min_hold * 98 / 100).then_some(at)
}

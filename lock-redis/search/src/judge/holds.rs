//! Checks that a lease stays for its minimum hold, whether or not a rival asks for its key.

use super::{
    assumption::Facts,
    terms::{QUEUEING_TIME, is_calm},
    watcher::Look,
};
use crate::{
    book::{Tenure, Time},
    setup::Setup,
    theme::Theme,
};

impl Look<'_> {
    /// Records when an open server first lacks a lease that had a minimum hold.
    pub(super) fn note_holds(&mut self) {
        for (number, &Tenure { key, terms, got, .. }) in self.pages.tenures.iter().enumerate() {
            let is_due = got.is_some()
                && !terms.min_hold.is_zero()
                && self.state.seen.stored[number].without_its_hold.is_none();
            if is_due
                && self.granting(key).any(|it| self.leases(it, key).all(|(of, _)| of != number))
            {
                self.state.seen.stored[number].without_its_hold = Some(self.now);
            }
        }
    }
}

/// When the lease of the tenure with this number was gone too soon.
pub(super) fn ends_early(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, process, requested_at, end, .. } = facts.pages.tenures[number];
    let at = facts.seen.stored[number].without_its_hold.filter(|_| !terms.hands_over)?;
    let (granted, end) = (facts.grant(number)?.at, end?);
    let is_calm = is_calm(facts, granted, at);
    let is_answered = end.answer.is_some_and(|(was_held, at)| was_held && at < end.valid_until);
    // The hold takes effect with the release.
    let is_released =
        is_answered || (is_calm && end.loss.is_none() && end.valid_until > end.at + QUEUEING_TIME);
    let hold = if is_released { terms.min_hold } else { terms.min_hold.min(terms.ttl) };
    let is_stored = facts.keeps_data(requested_at, at) && facts.steps.is_empty();
    // A process reclaims its holds as it does its leases.
    let is_reclaimed = facts.site.setup == Setup::One
        && is_answered
        && (facts.is_in_contact(process, granted, at)
            || facts.site.theme == Theme::WornConnections)
        && facts.is_promised(number, at);
    let is_due = (is_calm || is_stored || is_reclaimed) && !facts.may_be_revoked(number, at);
    (is_due && at < granted + hold * 98 / 100).then_some(at)
}

//! The rules by which a guard says the truth, in time. Each says when the tenure with a number
//! broke it.

use std::time::Duration;

use leasehold::Loss;

use super::{assumption::Facts, safety::TO_ACT, terms::is_calm, watcher::Look};
use crate::{
    book::{Tenure, Time},
    setup::Setup,
    theme::Theme,
};

/// How long a notification may take, with the time between two looks at a guard.
const NOTICE_TIME: Duration = Duration::from_millis(500);
/// The time between two looks, on the fastest clock.
const LOOK_INTERVAL: Duration = Duration::from_millis(253);
/// How long a process may take to renew a lease once all faults are over.
const RENEWAL_TIME: Duration = Duration::from_secs(5);

impl Look<'_> {
    pub(super) fn note_guards(&mut self) {
        for (number, guard) in &self.pages.held {
            let key = self.pages.tenures[*number].key;
            let is_free =
                |server| self.view.leases(server, self.pages.keys[key].1.as_bytes()).is_empty();
            let lacks_a_vote = self.site.setup == Setup::Quorum && self.granting(key).any(is_free);
            let stored = &mut self.state.seen.stored[*number];
            stored.lacks_a_vote.note(lacks_a_vote, self.now);
            if guard.is_valid() {
                stored.last_valid = self.now;
                stored.latest_end = stored.latest_end.max(self.now + guard.remaining());
                stored.has_run_out = guard.remaining() <= LOOK_INTERVAL;
            } else if !guard.is_notified() {
                stored.last_unnotified = self.now;
            }
        }
    }
}

/// Whether nothing at all has disturbed the tenure's process or the servers in this time.
pub(super) fn is_undisturbed(facts: &Facts<'_>, number: usize, from: Time, to: Time) -> bool {
    !facts.faults.touch(from, to)
        && facts.is_in_contact(facts.pages.tenures[number].process, from, to)
        && facts.are_servers_serving(from, to)
        && !facts.has_quarantine(from, to)
}

/// Only a pause of its whole process excuses that.
pub(super) fn is_notified_late(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { process, got, .. } = facts.pages.tenures[number];
    let stored = &facts.seen.stored[number];
    let at = stored.last_unnotified;
    let from = at.checked_sub(NOTICE_TIME)?;
    (stored.last_valid.max(got?.0) < from && !facts.frozen[process.0 as usize].touch(from, at))
        .then_some(at)
}

/// The holder learns of a revocation by a message. If that is lost, it asks when it listens again,
/// or with its next renewal.
pub(super) fn outlives_its_revocation(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let stored = &facts.seen.stored[number];
    let (revoked, at) = (stored.revoked?, stored.last_valid);
    let terms = facts.pages.tenures[number].terms;
    let is_renewed =
        terms.renews && stored.latest_end > revoked + terms.ttl && facts.steps.is_empty();
    let is_due = is_renewed
        || (at > revoked + NOTICE_TIME && is_calm(facts, revoked, at))
        || (at > revoked + TO_ACT && is_undisturbed(facts, number, at - TO_ACT, at));
    let listens = facts.pages.has_locker(facts.pages.tenures[number].process);
    // A request whose grant is revoked on its way may be granted again.
    let is_its_grant = facts.grant(number)?.at <= revoked;
    (is_due && listens && is_its_grant && facts.keeps_data(revoked, at)).then_some(at)
}

/// A revocation ends all leases that its key had before.
pub(super) fn escapes_a_revocation(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { key, process, got, .. } = facts.pages.tenures[number];
    let (got, _) = got.filter(|_| facts.pages.has_locker(process))?;
    let mut later =
        facts.pages.revocations.iter().filter(|it| it.key == key && it.requested_at > got);
    let responded_at = later.find_map(|it| it.responded_at)?;
    let at = facts.seen.stored[number].last_valid;
    (at > responded_at + NOTICE_TIME && is_calm(facts, got, at) && facts.keeps_data(got, at))
        .then_some(at)
}

/// Each grant shows the server's time. Only this theme has steps that no slow answer can hide.
pub(super) fn ignores_a_step(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let process = facts.pages.tenures[number].process;
    let at = *facts.seen.stored[number].missing.last()?;
    let (step, true) = *facts.steps.iter().filter(|(step, _)| *step <= at).max()? else {
        return None;
    };
    let shows_it = |it: &Tenure| {
        it.process == process
            && it.requested_at > step + NOTICE_TIME
            && it.got.is_some_and(|(got, _)| got < at)
    };
    let is_due = facts.site.theme == Theme::Contract
        && !matches!(facts.site.setup, Setup::Quorum | Setup::Cluster)
        && facts.pages.has_locker(process)
        && facts.pages.tenures.iter().any(shows_it);
    (is_due && !facts.may_be_revoked(number, at)).then_some(at)
}

/// A failed renewal is repeated, so a fault that has ended some seconds before excuses nothing.
pub(super) fn is_not_renewed_again(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, end, .. } = facts.pages.tenures[number];
    let at = facts.seen.stored[number].last_valid;
    let from = at.checked_sub(RENEWAL_TIME)?;
    let has_run_out = terms.renews && end?.loss == Some(Loss::Expired) && facts.steps.is_empty();
    (has_run_out && is_undisturbed(facts, number, from, at + NOTICE_TIME)).then_some(at)
}

/// Each renewal asks the servers of a quorum that lack the lease for their votes.
pub(super) fn regains_no_vote(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let terms = facts.pages.tenures[number].terms;
    let stored = &facts.seen.stored[number];
    stored.lacks_a_vote.0.iter().filter(|_| terms.renews).find_map(|&(begins, ends)| {
        let at = ends.min(stored.last_valid);
        let from = at.checked_sub(RENEWAL_TIME + terms.ttl * 2 / 3)?;
        (begins <= from && is_undisturbed(facts, number, from, at)).then_some(at)
    })
}

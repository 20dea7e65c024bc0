//! The rules by which a server that is slow, or refuses for a time, costs nothing but time. Each
//! says when the tenure with a number broke it.

use std::time::Duration;

use leasehold::Loss;

use super::assumption::Facts;
use crate::{
    book::{DEFAULT_WAIT, How, Tenure, Time},
    setup::Setup,
    theme::Theme,
};

/// The default of `ttl`.
const TTL: Duration = Duration::from_secs(30);
/// How long it takes until a process knows that the replicas have its manifest.
const TO_REPLICATE: Duration = Duration::from_secs(2);

pub(super) fn costs_a_lease(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, changed, end, .. } = facts.pages.tenures[number];
    let end = end.filter(|it| matches!(it.loss, Some(Loss::Expired | Loss::Unconfirmed)))?;
    let is_promised = facts.site.theme == Theme::Slowness && terms.renews && terms.ttl >= TTL;
    // Behind one address, a server that refuses everything looks like one that was replaced. So a
    // holder gives up a lease that it does not yet know to be replicated.
    let is_unreplicated = facts.site.setup == Setup::Address
        && end.loss == Some(Loss::Unconfirmed)
        && facts.throttled.touch(changed, changed + TO_REPLICATE);
    (is_promised && !is_unreplicated && !facts.may_be_revoked(number, end.at)).then_some(end.at)
}

pub(super) fn costs_a_wait(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { key, terms, requested_at, .. } = facts.pages.tenures[number];
    let at = refused(facts, number)?;
    let is_promised =
        facts.site.theme == Theme::Slowness && terms.wait >= DEFAULT_WAIT && terms.ttl >= TTL;
    // A lease that is granted to the request itself ends with it.
    let mut others = facts.pages.tenures.iter().enumerate().filter(|it| it.0 != number);
    let is_wanted = others.any(|(_, other)| {
        let until = other.end.map_or(Time::MAX, |it| it.valid_until.max(it.at + DEFAULT_WAIT));
        other.key == key && other.requested_at <= at && until >= requested_at
    });
    let is_open = !facts.throttled.touch(requested_at, at) && !facts.site.full_quarantine;
    (is_promised && is_open && !is_wanted).then_some(at)
}

pub(super) fn costs_a_connection(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { process, requested_at, end, .. } = facts.pages.tenures[number];
    let held = requested_at..end.map_or(Time::MAX, |it| it.at).min(facts.life(process).1);
    let is_promised = facts.site.theme == Theme::Slowness && facts.throttled.0.is_empty();
    let mut closed = facts.seen.closed.iter().filter(|it| is_promised && it.1 == process.0);
    closed.find(|(at, _)| held.contains(at)).map(|(at, _)| *at)
}

/// This one holds under all faults. Only a quarantine that is going to outlast it ends a wait.
pub(super) fn ends_a_wait_early(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, requested_at, met_quarantine, .. } = facts.pages.tenures[number];
    // The clock of a client may be fast.
    let at = refused(facts, number).filter(|at| *at < requested_at + terms.wait * 98 / 100)?;
    let deadline = requested_at + terms.wait;
    let may_outlast = facts.has_quarantine(requested_at + terms.wait * 9 / 10, deadline)
        || !facts.keeps_data(requested_at, deadline)
        || !facts.steps.is_empty();
    let is_hopeless = met_quarantine && may_outlast;
    // A lease can be revoked before its caller has it.
    (!is_hopeless && !facts.may_be_revoked(number, at)).then_some(at)
}

/// When a request failed that must get a free key.
fn refused(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, end, .. } = facts.pages.tenures[number];
    end.filter(|it| it.how == How::Refused && terms.must_get_a_free_key).map(|it| it.at)
}

//! Compares the manifests on the servers with the leases of their processes, and has the rules for
//! that. Each says when the tenure with a number broke it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use leasehold::Loss;

use super::{
    assumption::Facts,
    claims::{self, Published},
    watcher::Look,
};
use crate::{
    book::{Tenure, Time},
    setup::Setup,
};

/// How long after a grant its process sends the manifest at the latest.
const TO_NAME: Duration = Duration::from_millis(250);
/// How long a release may take to reach the manifest.
const TO_PUBLISH: Duration = Duration::from_secs(1);
/// A lease with a longer ttl is published before its caller has it.
pub(super) const PUBLISHED_AHEAD: Duration = Duration::from_secs(60);
/// How long after any fault a manifest may be out of date.
pub(super) const TO_SETTLE: Duration = Duration::from_secs(7);

impl<'a> Look<'a> {
    /// The suffixes of the registries on a server. One that its processes have left for another
    /// name keeps its last manifests, which nobody reads.
    fn registries_in_use(&self, server: usize) -> BTreeSet<&[u8]> {
        let of_clients = self.state.registries.range((server, 0)..=(server, u32::MAX));
        of_clients.map(|(_, tag)| tag.as_slice()).collect()
    }

    /// What the manifests on a server claim, each with its tenure.
    fn published(&self, server: usize) -> Vec<(usize, Published<'a>)> {
        let tags = self.registries_in_use(server).into_iter();
        let all = tags.flat_map(|tag| claims::in_registry(self.view.data(server), tag));
        all.filter_map(|published| {
            let key = self.pages.keys.iter().position(|(_, name)| name == published.name)?;
            Some((self.pages.tenure_of(published.claim.holder, key)?, published))
        })
        .collect()
    }

    pub(super) fn check_manifests(&mut self) {
        for server in self.state.open.clone() {
            let published = self.published(server);
            self.note_unpublished(server, &published);
            for (number, published) in &published {
                self.note_outdated(server, *number, published);
            }
        }
    }

    /// Looks for valid guards that no manifest covers to their ends.
    fn note_unpublished(&mut self, server: usize, published: &[(usize, Published<'_>)]) {
        // That heartbeat may have to wait for one that is under way, and for its script.
        let to_name = (TO_NAME + self.site.latency * 5).min(TO_PUBLISH);
        let mut ends = BTreeMap::new();
        for (number, published) in published {
            let end = ends.entry(*number).or_default();
            *end = published.ends.max(*end);
        }

        for (number, guard) in &self.pages.held {
            let Tenure { key, terms, changed, .. } = self.pages.tenures[*number];
            let is_long = terms.renews && terms.ttl > PUBLISHED_AHEAD;
            let is_due = guard.is_valid() && (is_long || changed + to_name <= self.now);
            let is_covered = ends.get(number) >= Some(&self.valid_until(server, guard));
            if is_due && !is_covered && self.granting(key).any(|owner| owner == server) {
                self.state.seen.stored[*number].unpublished.push(self.now);
            }
        }
    }

    /// Records if others would reclaim this lease although it has ended or was revoked.
    fn note_outdated(&mut self, server: usize, number: usize, published: &Published<'_>) {
        // A lease that has run out may stay until the next heartbeat.
        let end = self.pages.tenures[number].end.filter(|end| match end.loss {
            Some(Loss::Expired) => false,
            Some(Loss::Unconfirmed) => end.at < self.state.seen.stored[number].latest_end,
            _ => true,
        });
        if end.is_some_and(|end| end.at + TO_PUBLISH <= self.now) {
            self.state.seen.stored[number].published_after_its_end.push(self.now);
        }

        let wall_time = self.view.wall_time(server);
        let remembers =
            |tag| claims::is_revoked(self.view.data(server), tag, &published.claim, wall_time);
        if self.state.seen.stored[number].revoked.is_some_and(|at| at + TO_PUBLISH <= self.now)
            && published.ends > wall_time
            && !self.registries_in_use(server).into_iter().any(remembers)
        {
            self.state.seen.stored[number].revocation_forgotten.get_or_insert(self.now);
        }
    }

    /// Checks that the manifest on this server does not name a shared lease as exclusive.
    pub(super) fn check_downgrade(&mut self, server: usize, number: usize) {
        let stored = &self.state.seen.stored[number];
        let is_named_as_exclusive = || {
            self.published(server)
                .iter()
                .any(|(of, published)| *of == number && published.claim.is_exclusive)
        };
        if stored.grants.iter().all(|it| it.permits == 0) && is_named_as_exclusive() {
            self.state.seen.stored[number].published_as_exclusive.get_or_insert(self.now);
        }
    }
}

/// The first of these times at which nothing has lately kept the tenure's process from writing its
/// manifest.
fn undisturbed(facts: &Facts<'_>, number: usize, times: &[Time]) -> Option<Time> {
    let process = facts.pages.tenures[number].process;
    let has_manifest = facts.pages.has_locker(process)
        && facts.site.setup != Setup::Quorum
        && !facts.site.full_quarantine;
    times.iter().copied().filter(|_| has_manifest).find(|&at| {
        let from = at.saturating_sub(TO_SETTLE);
        !facts.faults.touch(from, at)
            && facts.is_in_contact(process, from, at)
            && facts.are_servers_serving(from, at)
            && facts.steps.is_empty()
    })
}

pub(super) fn is_unpublished(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let at = undisturbed(facts, number, &facts.seen.stored[number].unpublished)?;
    (!facts.may_be_revoked(number, at)).then_some(at)
}

/// If the heartbeat that publishes it fails, so does the request.
pub(super) fn is_published_late(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let terms = facts.pages.tenures[number].terms;
    let at = *facts.seen.stored[number].unpublished.first()?;
    let is_due = terms.renews && terms.ttl > PUBLISHED_AHEAD && facts.site.setup != Setup::Quorum;
    let is_kept = facts.keeps_data(Time::ZERO, at) && facts.steps.is_empty();
    (is_due && is_kept && !facts.may_be_revoked(number, at)).then_some(at)
}

/// Another process would reclaim it, and its key would stay taken.
pub(super) fn is_published_after_its_end(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let at = undisturbed(facts, number, &facts.seen.stored[number].published_after_its_end)?;
    (!may_be_left_behind(facts, number, at)).then_some(at)
}

/// A registry that has got another name leaves its manifests behind.
fn may_be_left_behind(facts: &Facts<'_>, number: usize, at: Time) -> bool {
    facts
        .seen
        .migrations
        .touch(facts.pages.tenures[number].requested_at.saturating_sub(TO_SETTLE), at)
}

/// Another process would reclaim it, or its holder would if it has missed the message.
pub(super) fn loses_its_revocation(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let at = facts.seen.stored[number]
        .revocation_forgotten
        .filter(|at| !may_be_left_behind(facts, number, *at))?;
    // A request may be granted again after a revocation. And that misses a lease which the server
    // has just lost.
    let revoked = facts.seen.stored[number].revoked?;
    let is_its_grant =
        facts.grant(number)?.at <= revoked && facts.losses(number, revoked).next().is_none();
    (is_its_grant && facts.remembers_revocation(number, at) && facts.steps.is_empty()).then_some(at)
}

/// It would be reclaimed as exclusive, and then count as over beside a later reader.
pub(super) fn is_downgraded_before_its_manifest(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { process, requested_at, .. } = facts.pages.tenures[number];
    let at = facts.seen.stored[number].published_as_exclusive?;
    let is_well = facts.is_in_contact(process, requested_at, at)
        || !facts.lasting_faults.touch(requested_at, at);
    (is_well && facts.are_servers_calm(requested_at, at)).then_some(at)
}

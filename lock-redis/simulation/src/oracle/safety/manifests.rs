//! Checks that each process's manifest lists the leases that can outlast its registry entry, and
//! none that has ended.
//!
//! Other processes reclaim for an absent holder from its manifest. A missing lease could be granted
//! twice, and a stale one would keep its key locked.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use leasehold::Loss;

use crate::{
    client_log::{Acquisition, Time},
    oracle::{
        claims::{self, Published},
        facts::Facts,
        monitor::Inspection,
    },
    setup::Setup,
};

/// How long after a lease needs a manifest its process may take to send it.
const MANIFEST_DEADLINE: Duration = Duration::from_millis(450);
/// How long a release or revocation may take to be published.
const REMOVAL_DEADLINE: Duration = Duration::from_secs(1);
/// A lease with a longer TTL is published before its caller receives it.
pub(in crate::oracle) const MAX_PREPUBLISHED_TTL: Duration = Duration::from_secs(60);
/// How long after any fault a manifest may be out of date.
pub(in crate::oracle) const SETTLE_TIME: Duration = Duration::from_secs(7);

impl<'a> Inspection<'a> {
    /// The suffixes of the registries in use on a server. An abandoned registry keeps its last
    /// manifests, but nobody reads them.
    fn registries_in_use(&self, server: usize) -> BTreeSet<&[u8]> {
        let of_clients = self.state.registries.range((server, 0)..=(server, u32::MAX));
        of_clients.map(|(_, tag)| tag.as_slice()).collect()
    }

    /// The claims in a server's manifests, each paired with the index of its acquisition.
    fn published(&self, server: usize) -> Vec<(usize, Published<'a>)> {
        let tags = self.registries_in_use(server).into_iter();
        let entries = tags.flat_map(|tag| claims::in_registry(self.view.data(server), tag));
        entries
            .filter_map(|published| {
                let key = self.log.keys.iter().position(|key| key.redis_key == published.name)?;
                Some((self.log.acquisition_of(published.claim.holder, key)?, published))
            })
            .collect()
    }

    pub(in crate::oracle) fn check_manifests(&mut self) {
        for server in self.state.open.clone() {
            let published = self.published(server);
            self.record_unpublished(server, &published);
            for (index, published) in &published {
                self.record_outdated(server, *index, published);
            }
        }
    }

    /// Looks for valid guards that no manifest covers until they expire.
    fn record_unpublished(&mut self, server: usize, published: &[(usize, Published<'_>)]) {
        // The heartbeat may have to wait for one in flight, and for its script to be loaded.
        let deadline = (MANIFEST_DEADLINE + self.deployment.latency * 5).min(REMOVAL_DEADLINE);

        let mut ends = BTreeMap::new();
        for (index, published) in published {
            let end = ends.entry(*index).or_default();
            *end = published.ends.max(*end);
        }

        for (index, guard) in &self.log.held {
            let acquisition = &self.log.acquisitions[*index];
            let Acquisition { key, options, changed, acquired, .. } = *acquisition;
            let is_long = options.renews && options.ttl > MAX_PREPUBLISHED_TTL;

            // A renewal counts once its holder has read the response.
            let first_expiry = acquired.map_or(Time::MAX, |acquired| acquired.at + options.ttl);
            let lease = &mut self.state.observed.leases[*index];
            let renewed = lease.renewals.last().map(|renewal| renewal.at);
            let renewed = renewed.filter(|_| self.now + guard.remaining() > first_expiry);
            lease.first_seen_renewed = lease.first_seen_renewed.or(renewed.map(|_| self.now));

            let needed = if is_listed_from_grant(acquisition) { Some(changed) } else { renewed };
            let is_due = needed.is_some_and(|needed| needed.max(changed) + deadline <= self.now);
            let applies = guard.is_valid() && (is_long || is_due);
            let is_covered = ends.get(index) >= Some(&self.valid_until(server, guard));
            if applies && !is_covered && self.granting_servers(key).any(|owner| owner == server) {
                self.state.observed.leases[*index].unpublished.push(self.now);
            }
        }
    }

    /// Records a lease that other processes would reclaim although it has ended or was revoked.
    fn record_outdated(&mut self, server: usize, index: usize, published: &Published<'_>) {
        // An expired lease may stay until the next heartbeat.
        let end = self.log.acquisitions[index].end.filter(|end| match end.loss {
            Some(Loss::Expired) => false,
            Some(Loss::Unconfirmed) => {
                end.at < self.state.observed.leases[index].latest_guard_expiry
            }
            _ => true,
        });
        if end.is_some_and(|end| end.at + REMOVAL_DEADLINE <= self.now) {
            self.state.observed.leases[index].published_after_end.push(self.now);
        }

        let wall_time = self.view.wall_time(server);
        let remembers =
            |tag| claims::is_revoked(self.view.data(server), tag, &published.claim, wall_time);

        // A multi-key request may have released an earlier lease on this key, which nobody revoked.
        let history = &self.state.observed.leases[index];
        let was_granted_again = || {
            history.grants[..history.revoked_grants].iter().any(|grant| {
                grant.shard == self.view.shard(server) && grant.token > published.claim.token
            })
        };
        if history
            .revoked
            .is_some_and(|at| at + REMOVAL_DEADLINE <= self.now && !was_granted_again())
            && published.ends > wall_time
            && !self.registries_in_use(server).into_iter().any(remembers)
        {
            self.state.observed.leases[index].revocation_forgotten.get_or_insert(self.now);
        }
    }

    /// Checks that the manifest on this server does not list a downgraded lease as exclusive.
    pub(in crate::oracle) fn check_downgrade(&mut self, server: usize, index: usize) {
        let lease = &self.state.observed.leases[index];
        let is_listed_as_exclusive = || {
            self.published(server)
                .iter()
                .any(|(holder, published)| *holder == index && published.claim.is_exclusive)
        };
        if lease.grants.iter().all(|grant| grant.permits == 0) && is_listed_as_exclusive() {
            self.state.observed.leases[index].published_as_exclusive.get_or_insert(self.now);
        }
    }
}

/// Whether a lease needs a manifest even if it is never renewed: it can outlast the registry entry
/// of its grant, or it ends a handover that can.
fn is_listed_from_grant(Acquisition { options, .. }: &Acquisition) -> bool {
    options.ttl > MAX_PREPUBLISHED_TTL || options.min_hold > options.ttl || options.resumes
}

/// Whether a manifest had to list this lease by `at`, given the time to write it.
pub(super) fn is_listed(facts: &Facts<'_>, index: usize, at: Time) -> bool {
    let renewed = facts.observed.leases[index].first_seen_renewed;
    is_listed_from_grant(&facts.log.acquisitions[index])
        || renewed.is_some_and(|renewed| facts.has_published(index, renewed, at))
}

/// The first of `times` at which no recent fault kept the holder from writing its manifest.
fn first_undisturbed(facts: &Facts<'_>, index: usize, times: &[Time]) -> Option<Time> {
    let process = facts.log.acquisitions[index].process;
    let has_manifest = facts.log.has_locker(process)
        && facts.deployment.setup != Setup::Quorum
        && !facts.deployment.full_quarantine;

    times.iter().copied().filter(|_| has_manifest).find(|&at| {
        let from = at.saturating_sub(SETTLE_TIME);
        !facts.faults.overlaps(from, at)
            && facts.is_in_contact(process, from, at)
            && facts.are_servers_serving(from, at)
            && facts.clock_steps.is_empty()
    })
}

/// A manifest must cover each lease that can outlast the entry under which it was granted.
pub(super) fn is_unpublished(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let at = first_undisturbed(facts, index, &facts.observed.leases[index].unpublished)?;
    (!facts.may_be_revoked(index, at)).then_some(at)
}

/// A long lease must be published before it is used. If that heartbeat fails, so must the request.
pub(super) fn is_published_late(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let options = facts.log.acquisitions[index].options;
    let at = *facts.observed.leases[index].unpublished.first()?;

    let applies = options.renews
        && options.ttl > MAX_PREPUBLISHED_TTL
        && facts.deployment.setup != Setup::Quorum;
    let is_kept = facts.keeps_data(Time::ZERO, at) && facts.clock_steps.is_empty();
    (applies && is_kept && !facts.may_be_revoked(index, at)).then_some(at)
}

/// An ended lease must leave the manifest, or another process would reclaim it.
pub(super) fn is_published_after_its_end(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let at = first_undisturbed(facts, index, &facts.observed.leases[index].published_after_end)?;
    (!may_be_left_behind(facts, index, at)).then_some(at)
}

/// Whether a slot migration may have renamed the registry, which leaves its manifests behind.
fn may_be_left_behind(facts: &Facts<'_>, index: usize, at: Time) -> bool {
    facts
        .observed
        .migrations
        .overlaps(facts.log.acquisitions[index].requested_at.saturating_sub(SETTLE_TIME), at)
}

/// The registry must remember a revocation while a manifest lists the lease. Otherwise a witness
/// would reclaim it, or a holder that has missed the message.
pub(super) fn loses_its_revocation(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let at = facts.observed.leases[index]
        .revocation_forgotten
        .filter(|at| !may_be_left_behind(facts, index, *at))?;

    // A revocation misses a lease that the server has just lost.
    let revoked = facts.grant_revoked_at(index)?;
    let was_stored = facts.losses(index, revoked).next().is_none();
    (was_stored && facts.remembers_revocation(index, at) && facts.clock_steps.is_empty())
        .then_some(at)
}

/// A downgrade must be published first. Otherwise the lease would be reclaimed as exclusive, and be
/// lost to a later reader.
pub(super) fn is_downgraded_before_its_manifest(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { process, requested_at, .. } = facts.log.acquisitions[index];
    let at = facts.observed.leases[index].published_as_exclusive?;

    let is_healthy = facts.is_in_contact(process, requested_at, at)
        || !facts.lasting_faults.overlaps(requested_at, at);
    (is_healthy && facts.are_servers_stable(requested_at, at)).then_some(at)
}

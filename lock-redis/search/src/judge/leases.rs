//! Compares the leases on the servers with those of the programs.

use std::{collections::BTreeMap, time::Duration};

use leasehold_testkit::__internal::{Bytes, Entry, StoredLease, Value, text, words};

use super::{
    claims,
    events::{Grant, Kind, Mention, Outage},
    manifests::PUBLISHED_AHEAD,
    watcher::{Look, State},
};
use crate::{
    book::{Held, LIMIT, Process, RESIZABLE_PERMIT, Tenure, Time},
    setup::Setup,
    share::Share,
};

/// How long a waiter of another process gets a key for, until it takes it up.
const OFFER: Duration = Duration::from_secs(3);
/// How often it is recorded that a lease is still missing.
const AGAIN: Duration = Duration::from_millis(200);

impl<'a> Look<'a> {
    /// The leases of a key on a server, each with its tenure.
    pub(super) fn leases(
        &self,
        server: usize,
        key: usize,
    ) -> impl Iterator<Item = (usize, StoredLease<'a>)> + use<'a> {
        let (view, pages) = (self.view, self.pages);
        let leases = view.leases(server, pages.keys[key].1.as_bytes()).into_iter();
        leases.filter_map(move |mut lease| {
            if lease.permits % RESIZABLE_PERMIT == 0 {
                lease.permits /= RESIZABLE_PERMIT;
            }
            Some((pages.tenure_of(lease.holder, key)?, lease))
        })
    }

    /// Records what a script of this client has done to a key.
    pub(super) fn note_leases(
        &mut self,
        server: usize,
        key: usize,
        client: u32,
        is_revocation: bool,
    ) {
        let (now, shard) = (self.now, self.view.shard(server));
        let leases: Vec<_> = self.leases(server, key).collect();
        let new = leases.iter().find(|it| self.state.seen.stored[it.0].grants.is_empty());
        if new.is_some_and(|(_, lease)| self.floor(server) >= Some(lease.token)) {
            self.note_passed_over(server);
        }
        let is_only_owner = self.view.owners(self.pages.keys[key].1.as_bytes()).eq([server]);
        let State { seen, holders, .. } = &mut *self.state;
        let is_replacement =
            |it: &&Outage| it.kind == Kind::Failover { old: server, demoted: Time::MAX };
        let replaced_for = seen.outages.iter().find(is_replacement).map(|it| now - it.back);
        for &(number, StoredLease { token, expires, permits, .. }) in &leases {
            let stored = &mut seen.stored[number];
            let lasts = Duration::from_micros(expires - self.view.wall_time(server));
            if stored.grants.is_empty()
                && self.pages.tenures[number].process.0 != client
                && lasts > OFFER
            {
                stored.granted_whole = Some(now);
            }
            stored.lasts_until = stored.lasts_until.max(now + lasts);
            let last_here = stored.prolonged.iter().rfind(|it| it.0 == server);
            let had_ended = last_here.is_some_and(|(.., end)| *end <= self.view.wall_time(server));
            if stored.grants.iter().all(|grant| grant.token != token) {
                stored.grants.push(Grant { token, permits, server, shard, at: now, replaced_for });
            } else if had_ended {
                stored.revived.get_or_insert(now);
            }
            if (1..permits).contains(&stored.grants[0].permits) {
                stored.grown.get_or_insert(now);
            }
            let terms = self.pages.tenures[number].terms;
            // A plain key expires in whole milliseconds, so both its ends are rounded.
            let longest = terms.ttl.max(terms.min_hold) + Duration::from_millis(2);
            if terms.renews && lasts > longest {
                stored.too_long.get_or_insert(now);
            }
            let is_longer = stored.prolonged.last().is_some_and(|(.., end)| *end < expires);
            if is_longer && replaced_for.is_none() && lasts == self.pages.tenures[number].terms.ttl
            {
                stored.renewed.push((shard, now));
            }
            if stored.prolonged.last().is_none_or(|(on, _, end)| *on != server || *end < expires) {
                stored.prolonged.push((server, now, expires));
            }
        }
        if is_only_owner || !leases.is_empty() {
            seen.taken[key].note(!leases.is_empty(), now);
        }
        let before = holders.insert((server, key), leases.iter().map(|it| it.0).collect());
        for number in before.into_iter().flatten().filter(|_| is_revocation) {
            let last = seen.stored[number].prolonged.last();
            let had_ended = last.is_some_and(|(.., end)| *end <= self.view.wall_time(server));
            if !had_ended && leases.iter().all(|it| it.0 != number) {
                seen.stored[number].revoked.get_or_insert(now);
            }
        }
        self.check_limit(server, key);
        self.check_queue(server, key);
        for (number, _) in leases.into_iter().filter(|(_, lease)| lease.permits > 0) {
            self.check_downgrade(server, number);
        }
    }

    /// Records what a call has said of the grants of replaced primaries.
    pub(super) fn note_mentions(&mut self, server: usize, client: u32, words: &[Bytes]) {
        if !self.state.seen.has_failed_over() {
            return;
        }
        for claim in claims::in_call(words) {
            for number in self.pages.tenures_of(claim.holder) {
                let (stored, is_release) = (&mut self.state.seen.stored[number], claim.is_release);
                let grant = stored.grants.iter().find(|it| it.token == claim.token);
                let mention = |replaced_for| Mention {
                    at: self.now,
                    client,
                    server,
                    replaced_for,
                    is_release,
                };
                stored.mentions.extend(grant.and_then(|it| it.replaced_for).map(mention));
            }
        }
    }

    /// Looks for holders of a key that also wait for it, and for places that no id leads to.
    fn check_queue(&mut self, server: usize, key: usize) {
        let name = format!("{}:w", self.pages.keys[key].1);
        let Some(Entry { value: Value::Hash(places), .. }) =
            self.view.data(server).get(name.as_bytes(), 0)
        else {
            return;
        };
        for (place, waiter) in places.iter() {
            if let Some([.., id, _hold, "-", holder]) = words::<10>(text(waiter))
                && places.get(id.as_bytes()) != Some(place)
                && let Some(number) = self.pages.tenure_of(holder, key)
            {
                self.state.seen.stored[number].misplaced.get_or_insert(self.now);
            }
        }
        for (number, lease) in self.leases(server, key) {
            if places.contains_key(lease.id.as_bytes()) {
                self.state.seen.stored[number].still_queued.get_or_insert(self.now);
            }
        }
    }

    /// The token floor of a server outside a Cluster.
    fn floor(&self, server: usize) -> Option<u64> {
        let Value::Text(floor) = &self.view.data(server).get(b"lh:floor", 0)?.value else {
            return None;
        };
        text(floor).parse().ok()
    }

    /// Records the valid guards whose leases a server lacks when a grant has raised its floor. It
    /// can't tell any more that their keys were not granted too.
    fn note_passed_over(&mut self, server: usize) {
        for (number, guard) in &self.pages.held {
            let key = self.pages.tenures[*number].key;
            let is_lacking = self.granting(key).any(|it| it == server)
                && self.leases(server, key).all(|(of, _)| of != *number);
            if is_lacking && guard.is_valid() {
                self.state.seen.stored[*number].passed_over.get_or_insert(self.now);
            }
        }
    }

    /// Lost releases can leave more permits than the limit, but not beside one of this epoch.
    fn check_limit(&mut self, server: usize, key: usize) {
        let is_permit =
            |number: usize| matches!(self.pages.tenures[number].terms.share, Share::Permits(_));
        let permits: Vec<_> = self.leases(server, key).collect();
        // Beside permits, a reader counts as one.
        if !permits.iter().any(|it| is_permit(it.0))
            || permits.iter().map(|(_, lease)| lease.permits).sum::<u32>() <= LIMIT
            || !self.granting(key).any(|it| it == server)
        {
            return;
        }
        let seen = &mut self.state.seen;
        let since = seen
            .quarantines
            .iter()
            .rfind(|it| it.shard == self.view.shard(server))
            .map_or(Time::MAX, |it| it.ends);
        for (number, StoredLease { token, .. }) in permits {
            let stored = &mut seen.stored[number];
            if stored
                .grants
                .iter()
                .any(|it| (it.token, it.server) == (token, server) && it.at >= since)
            {
                stored.over_the_limit.get_or_insert(self.now);
            }
        }
    }

    /// The rightful primaries that would grant this key now, if it were free there.
    pub(super) fn granting(&self, key: usize) -> impl Iterator<Item = usize> {
        let owners = self.view.owners(self.pages.keys[key].1.as_bytes());
        owners.filter(|server| self.state.open.contains(server) && self.view.serves(*server))
    }

    /// How many servers must agree.
    fn majority(&self) -> usize {
        if self.site.setup == Setup::Quorum { 2 } else { 1 }
    }

    /// Checks that the servers protect the valid guards of these tenures.
    pub(super) fn check_held(&mut self, which: impl Fn(&Tenure) -> bool) {
        // A fleet has many holders of one key.
        let mut known = BTreeMap::new();
        for (number, guard) in &self.pages.held {
            let tenure = &self.pages.tenures[*number];
            if !which(tenure) || !guard.is_valid() {
                continue;
            }
            let servers = known.entry(tenure.key).or_insert_with(|| {
                let on = |server| (server, self.leases(server, tenure.key).collect::<Vec<_>>());
                self.granting(tenure.key).map(on).collect::<Vec<_>>()
            });
            let lacking = servers
                .iter()
                .filter(|(server, leases)| !self.protect(*server, leases, *number, guard));
            let is_missing = lacking.count() >= self.majority();
            let is_unregistered = self.site.setup != Setup::Quorum
                && self
                    .granting(tenure.key)
                    .any(|it| !self.registers(it, tenure.process, self.valid_until(it, guard)));
            let stored = &mut self.state.seen.stored[*number];
            if is_missing && stored.missing.last().is_none_or(|last| *last + AGAIN <= self.now) {
                stored.missing.push(self.now);
            }
            stored.unregistered = stored.unregistered.or(is_unregistered.then_some(self.now));
        }
    }

    /// Until when a guard is valid, on a server's clock. After a loss of data the votes of a quorum
    /// end one by one, and only the present majority counts.
    pub(super) fn valid_until(&self, server: usize, guard: &Held) -> u64 {
        let is_patched = self.site.setup == Setup::Quorum
            && self.state.seen.outages.iter().any(Outage::has_lost_data);
        let remaining = if is_patched { Duration::ZERO } else { guard.remaining() };
        self.view.wall_time(server) + u64::try_from(remaining.as_micros()).unwrap_or(0)
    }

    /// Whether one of these leases is that of the tenure with this number, and covers its guard.
    fn protect(
        &self,
        server: usize,
        leases: &[(usize, StoredLease<'_>)],
        number: usize,
        guard: &Held,
    ) -> bool {
        let Tenure { terms, got, changed, .. } = self.pages.tenures[number];
        let seen = &self.state.seen;
        let (permits, mut end) = (terms.share.permits(), self.valid_until(server, guard));
        // A replica may lack an `extend`, or the renewal of a long lease. The holder then gives the
        // lease up at the end that the replica has, which the guard does not show before.
        let was_extended = !terms.renews && got.is_some_and(|(at, _)| changed > at);
        if (was_extended || terms.ttl > PUBLISHED_AHEAD) && seen.has_failed_over() {
            end = seen.stored[number].prolonged.first().map_or(end, |first| end.min(first.2));
        }
        leases.iter().any(|(of, lease)| {
            let is_enough = lease.permits == 0 || (permits > 0 && lease.permits >= permits);
            *of == number && is_enough && lease.expires >= end
        })
    }

    /// Whether the server's registry has a process until this time of its clock.
    pub(super) fn registers(&self, server: usize, (client, life): Process, end: u64) -> bool {
        let (name, end) = (format!("\tclient-{client}\t{life}"), end as f64);
        let lists = self
            .view
            .data(server)
            .iter(0)
            .filter(|(it, _)| it.starts_with(b"lh:here") || it.starts_with(b"lh:awaited"));
        let mut entries = lists.flat_map(|(_, Entry { value, .. })| {
            match value {
                Value::Sorted(entries) => Some(entries.iter()),
                _ => None,
            }
            .into_iter()
            .flatten()
        });
        entries.any(|(process, until)| process.ends_with(name.as_bytes()) && *until >= end)
    }

    /// Looks for leases that have more than their programs do.
    pub(super) fn check_left_over(&mut self, key: usize) {
        let owners = self.view.owners(self.pages.keys[key].1.as_bytes());
        let is_taken = owners.flat_map(|server| self.leases(server, key)).next().is_some();
        let leases = self.granting(key).flat_map(|server| self.leases(server, key));
        let leases: Vec<_> = leases.map(|(number, lease)| (number, lease.permits)).collect();
        self.state.seen.taken[key].note(is_taken, self.now);
        for &(number, permits) in &leases {
            if leases.iter().filter(|it| it.0 == number).count() < self.majority() {
                let is_over = self.pages.tenures[number].end.is_some();
                self.state.seen.stored[number].stray_votes.extend(is_over.then_some(self.now));
                continue;
            }
            let (tenure, stored) =
                (&self.pages.tenures[number], &mut self.state.seen.stored[number]);
            if tenure.end.is_some()
                || (tenure.narrowed.is_some() && permits != tenure.terms.share.permits())
            {
                stored.left_over.push(self.now);
            }
            stored.back_after_revocation =
                stored.back_after_revocation.or(stored.revoked.and(Some(self.now)));
        }
    }
}

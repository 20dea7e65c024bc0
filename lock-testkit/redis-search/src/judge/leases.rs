//! Compares the leases on the servers with those of the programs.

use std::time::Duration;

use leasehold::Lease;
use leasehold_testkit::__internal::{Entry, StoredLease, Value};

use super::{
    assumption::CONFIRMED_FOR,
    events::{Grant, Kind, Outage},
    watcher::{Look, State},
};
use crate::{
    book::{LIMIT, Share, Tenure, Time},
    case::Setup,
};

/// How long a waiter of another process gets a key for, until it takes it up.
const OFFER: Duration = Duration::from_secs(3);
/// How often it is recorded that a lease is still missing.
const AGAIN: Duration = Duration::from_millis(200);

impl Look<'_> {
    /// The leases of a key on a server, each with its tenure.
    fn leases(&self, server: usize, key: usize) -> impl Iterator<Item = (usize, StoredLease<'_>)> {
        let leases = self.view.leases(server, self.pages.keys[key].1.as_bytes()).into_iter();
        leases.filter_map(move |lease| Some((self.pages.tenure_of(lease.holder, key)?, lease)))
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
        let leases: Vec<_> =
            self.leases(server, key).map(|(number, it)| (number, it.token, it.expires)).collect();
        let new = leases.iter().find(|it| self.state.seen.stored[it.0].grants.is_empty());
        if new.is_some_and(|(_, token, _)| self.floor(server) >= Some(*token)) {
            self.note_passed_over(server);
        }
        let State { seen, holders, .. } = &mut *self.state;
        let is_replacement =
            |it: &&Outage| it.kind == Kind::Failover { old: server, demoted: Time::MAX };
        let replaced_for = seen.outages.iter().find(is_replacement).map(|it| now - it.back);
        for &(number, token, expires) in &leases {
            let stored = &mut seen.stored[number];
            let lasts = Duration::from_micros(expires - self.view.wall_time());
            if stored.grants.is_empty()
                && self.pages.tenures[number].process.0 != client
                && lasts > OFFER
            {
                stored.granted_whole = Some(now);
            }
            match stored.grants.iter().find(|grant| grant.token == token) {
                None => stored.grants.push(Grant { token, server, shard, at: now, replaced_for }),
                Some(first)
                    if first.server != server && first.replaced_for > Some(CONFIRMED_FOR) =>
                {
                    stored.reclaimed_unconfirmed.get_or_insert(now);
                }
                Some(_) => {}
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
        if !leases.is_empty() {
            seen.taken[key].note(true, now);
        }
        let before = holders.insert((server, key), leases.iter().map(|it| it.0).collect());
        for number in before.into_iter().flatten().filter(|_| is_revocation) {
            if leases.iter().all(|it| it.0 != number) {
                seen.stored[number].revoked.get_or_insert(now);
            }
        }
        self.check_limit(server, key);
    }

    /// The token floor of a server outside a Cluster.
    fn floor(&self, server: usize) -> Option<u64> {
        let Value::Text(floor) = &self.view.data(server).get(b"lh:floor", 0)?.value else {
            return None;
        };
        str::from_utf8(floor).ok()?.parse().ok()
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
        let permits: Vec<_> = self
            .leases(server, key)
            .filter(|it| is_permit(it.0))
            .map(|(number, it)| (number, it.token, it.permits))
            .collect();
        if permits.iter().map(|it| it.2).sum::<u32>() <= LIMIT
            || !self.granting(key).any(|it| it == server)
        {
            return;
        }
        let seen = &mut self.state.seen;
        let since = seen
            .graces
            .iter()
            .rfind(|it| it.shard == self.view.shard(server))
            .map_or(Time::MAX, |it| it.ends);
        for (number, token, _) in permits {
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
    fn granting(&self, key: usize) -> impl Iterator<Item = usize> {
        let owners = self.view.owners(self.pages.keys[key].1.as_bytes());
        owners.filter(|server| self.state.open.contains(server) && self.view.serves(*server))
    }

    /// How many servers must agree.
    fn majority(&self) -> usize {
        if self.site.setup == Setup::Quorum { 2 } else { 1 }
    }

    /// Checks that the servers protect the valid guards of these tenures.
    pub(super) fn check_held(&mut self, which: impl Fn(&Tenure) -> bool) {
        for (number, guard) in &self.pages.held {
            let tenure = &self.pages.tenures[*number];
            if !which(tenure) || !guard.is_valid() {
                continue;
            }
            let lacking =
                self.granting(tenure.key).filter(|it| !self.protects(*it, *number, guard));
            let is_missing = lacking.count() >= self.majority();
            let is_unregistered =
                self.granting(tenure.key).any(|it| !self.registers(it, tenure, guard));
            let stored = &mut self.state.seen.stored[*number];
            if is_missing && stored.missing.last().is_none_or(|last| *last + AGAIN <= self.now) {
                stored.missing.push(self.now);
            }
            stored.unregistered = stored.unregistered.or(is_unregistered.then_some(self.now));
        }
    }

    /// Until when a guard is valid, on the servers' clock. The votes of a quorum end one by one,
    /// and only the present majority counts.
    fn valid_until(&self, guard: &Lease) -> u64 {
        let remaining =
            if self.site.setup == Setup::Quorum { Duration::ZERO } else { guard.remaining() };
        self.view.wall_time() + u64::try_from(remaining.as_micros()).unwrap_or(0)
    }

    fn protects(&self, server: usize, number: usize, guard: &Lease) -> bool {
        let tenure = &self.pages.tenures[number];
        let permits = tenure.terms.share.permits();
        self.leases(server, tenure.key).any(|(of, lease)| {
            let is_enough = lease.permits == 0 || (permits > 0 && lease.permits >= permits);
            of == number && is_enough && lease.expires >= self.valid_until(guard)
        })
    }

    /// Whether the server's registry has the tenure's process for as long as its guard is valid.
    fn registers(&self, server: usize, tenure: &Tenure, guard: &Lease) -> bool {
        let (name, end) = (
            format!("\tclient-{}\t{}", tenure.process.0, tenure.process.1),
            self.valid_until(guard) as f64,
        );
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
        self.site.setup == Setup::Quorum
            || entries.any(|(process, until)| process.ends_with(name.as_bytes()) && *until >= end)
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

//! Compares the servers with the book after each of their steps.
//!
//! A lease that is missing on an open server is a fault whether or not a rival asks just then. The
//! watcher only records such states. Whether anything excuses them is decided after the run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold::{__internal::Mutex, Lease, Timestamp};
use leasehold_testkit::__internal::{
    Bytes, Entry, Event, Observer, Reply, StoredLease, Value, View,
};

use super::events::{Grant, Kind, Outage, Seen, Spans, Stored};
use crate::{
    book::{Book, Pages, Tenure, Time},
    case::{Setup, Site},
};

/// How long a waiter of another process gets a key for, until it takes it up.
const OFFER: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Watcher {
    site: Site,
    book: Book,
    also: Option<Arc<dyn Observer>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) seen: Seen,
    /// The servers whose epochs are open.
    open: BTreeSet<usize>,
    /// The primaries that are down: since when, and until when they have kept their data.
    stopped: BTreeMap<usize, (Time, Time)>,
    /// The tenures that had a lease on each key of each server, when that was last written.
    holders: BTreeMap<(usize, usize), Vec<usize>>,
}

/// One look at the servers.
struct Look<'a> {
    site: &'a Site,
    view: &'a View<'a>,
    pages: &'a Pages,
    state: &'a mut State,
    now: Time,
}

impl Watcher {
    pub(crate) fn new(site: Site, book: Book, also: Option<Arc<dyn Observer>>) -> Self {
        let keys = vec![Spans::default(); book.open().keys.len()];
        let troubles = vec![Spans::default(); site.clients as usize + 1];
        let seen = Seen { troubles, moves: keys.clone(), taken: keys, ..Seen::default() };
        Self { site, book, also, state: Mutex::new(State { seen, ..State::default() }) }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Observer for Watcher {
    fn observe(&self, event: &Event<'_>, view: &View<'_>) {
        self.also.iter().for_each(|also| also.observe(event, view));
        let (pages, state) = (&*self.book.open(), &mut *self.state());
        state.seen.stored.resize_with(pages.tenures.len(), Stored::default);
        Look { site: &self.site, view, pages, state, now: time(view.now()) }.at(event);
    }
}

const fn time(instant: Timestamp) -> Time {
    Time::from_nanos(instant.as_nanos())
}

impl Look<'_> {
    fn at(&mut self, event: &Event<'_>) {
        let now = self.now;
        match *event {
            Event::Ran { server, client, words, reply, written, .. } => {
                return self.after_command(server, client, words, reply, written);
            }
            Event::Closed { .. } | Event::ScriptsFlushed { .. } => return,
            Event::Reset { client } => {
                return self.state.seen.troubles[client as usize].add(now, now);
            }
            Event::Stopped { server, kept_until, .. } => {
                self.state.stopped.insert(server, (now, time(kept_until)));
            }
            Event::Started { server } => {
                let Some((down, kept_until)) = self.state.stopped.remove(&server) else { return };
                self.note_outage(server, down, kept_until, Kind::Restart);
            }
            Event::Flushed { server } => self.note_outage(server, now, Time::ZERO, Kind::Flush),
            Event::Promoted { old, new, kept_until } => {
                let down = self.state.stopped.get(&old).map_or(now, |(down, _)| *down);
                self.note_outage(
                    new,
                    down,
                    time(kept_until),
                    Kind::Failover { old, demoted: Time::MAX },
                );
            }
            Event::Demoted { server } => {
                for outage in &mut self.state.seen.outages {
                    if outage.kind == (Kind::Failover { old: server, demoted: Time::MAX }) {
                        outage.kind = Kind::Failover { old: server, demoted: now };
                    }
                }
            }
            Event::Tick | Event::Migrates => {}
        }
        self.at_everything();
    }

    fn note_outage(&mut self, server: usize, down: Time, kept_until: Time, kind: Kind) {
        if self.view.primaries().any(|primary| primary == server) {
            let shard = self.view.shard(server);
            self.state.seen.outages.push(Outage { shard, down, back: self.now, kept_until, kind });
        }
    }

    fn after_command(
        &mut self,
        server: usize,
        client: u32,
        words: &[Bytes],
        reply: &Reply,
        written: &BTreeSet<Bytes>,
    ) {
        if let Reply::Error(error) = reply
            && (error.contains("script:") || error.starts_with("ERR"))
            && !error.contains("non local key")
        {
            self.state.seen.failed_scripts.push(error.clone());
        }
        let is_revocation = || words.iter().any(|word| **word == *b"lh:revoked");
        for (key, (_, name)) in self.pages.keys.iter().enumerate() {
            if written.iter().any(|it| it.starts_with(name.as_bytes())) {
                self.note_leases(server, key, client, is_revocation());
                self.check_held(|tenure| tenure.key == key);
            }
        }
        if written.iter().any(|name| name.starts_with(b"lh:life")) {
            self.note_open();
            self.check_held(|_| true);
        }
    }

    fn at_everything(&mut self) {
        let (view, now) = (self.view, self.now);
        for (client, troubles) in (0..).zip(&mut self.state.seen.troubles).skip(1) {
            troubles.note(!view.is_in_contact(client), now);
        }
        self.state.seen.migrations.note(view.is_migrating(), now);
        self.note_open();
        self.check_held(|_| true);
        for (key, (_, name)) in self.pages.keys.iter().enumerate() {
            self.state.seen.moves[key].note(view.owners(name.as_bytes()).next().is_none(), now);
            self.check_left_over(key);
        }
    }

    fn note_open(&mut self) {
        self.state.open = self.view.primaries().filter(|it| self.view.is_open(*it)).collect();
    }

    /// The leases of a key on a server, each with its tenure.
    fn leases(&self, server: usize, key: usize) -> impl Iterator<Item = (usize, StoredLease<'_>)> {
        let leases = self.view.leases(server, self.pages.keys[key].1.as_bytes()).into_iter();
        leases.filter_map(move |lease| Some((self.pages.tenure_of(lease.holder, key)?, lease)))
    }

    /// Records what a script of this client has done to a key.
    fn note_leases(&mut self, server: usize, key: usize, client: u32, is_revocation: bool) {
        let (now, shard) = (self.now, self.view.shard(server));
        let leases: Vec<_> =
            self.leases(server, key).map(|(number, it)| (number, it.token, it.expires)).collect();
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
            if stored.grants.iter().all(|grant| grant.token != token) {
                stored.grants.push(Grant { token, server, shard, at: now, replaced_for });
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
    fn check_held(&mut self, which: impl Fn(&Tenure) -> bool) {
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
            stored.missing = stored.missing.or(is_missing.then_some(self.now));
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
    fn check_left_over(&mut self, key: usize) {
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

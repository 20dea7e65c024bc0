//! Compares the servers with the book after each of their steps.
//!
//! A lease that is missing on an open server is a fault whether or not a rival asks just then. The
//! watcher only records such states. Whether anything excuses them is decided after the run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, MutexGuard},
};

use leasehold::{__internal::Mutex, Timestamp};
use leasehold_redis::RedisConfig;
use leasehold_testkit::__internal::{Bytes, Event, Observer, Reply, View};

use super::{
    assumption::MARGIN,
    events::{Heartbeat, Kind, Outage, Quarantine, Seen, Spans, Stored},
};
use crate::{
    book::{Book, Pages, Time},
    site::Deployment,
    theme::Theme,
};

/// How long a process may take to replace all its mute connections. It uses some only every 3 s.
const MUTE_TIME: Time = Time::from_secs(5);

#[derive(Debug)]
pub(crate) struct Watcher {
    site: Deployment,
    book: Book,
    also: Option<Arc<dyn Observer>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) seen: Seen,
    /// The servers whose epochs are open.
    pub(super) open: BTreeSet<usize>,
    /// The primaries that are down: since when, and until when they have kept their data.
    stopped: BTreeMap<usize, (Time, Time)>,
    /// The client of each connection that has run a script.
    clients: BTreeMap<u64, u32>,
    /// For each server and client, the suffix of the registry that the client used last.
    pub(super) registries: BTreeMap<(usize, u32), Vec<u8>>,
    /// The tenures that had a lease on each key of each server, when that was last written.
    pub(super) holders: BTreeMap<(usize, usize), Vec<usize>>,
}

/// One look at the servers.
pub(super) struct Look<'a> {
    pub(super) site: &'a Deployment,
    pub(super) view: &'a View<'a>,
    pub(super) pages: &'a Pages,
    pub(super) state: &'a mut State,
    pub(super) now: Time,
}

impl Watcher {
    pub(crate) fn new(site: Deployment, book: Book, also: Option<Arc<dyn Observer>>) -> Self {
        let keys = vec![Spans::default(); book.open().keys.len()];
        let troubles = vec![Spans::default(); site.clients as usize + 1];
        let seen = Seen {
            out_of_reach: troubles.clone(),
            troubles,
            moves: keys.clone(),
            taken: keys,
            ..Seen::default()
        };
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

    /// A fenced store must keep its data, which only the servers of this theme do.
    fn configure(&self, client: u32, config: &RedisConfig) {
        if self.site.theme == Theme::Contract {
            self.book.open().stores.insert(client, config.clone());
        }
    }
}

const fn time(instant: Timestamp) -> Time {
    Time::from_nanos(instant.as_nanos())
}

impl Look<'_> {
    fn at(&mut self, event: &Event<'_>) {
        let now = self.now;
        match *event {
            Event::Ran { server, connection, client, words, reply, written } => {
                // A probe runs a script too, without a key.
                if words[0].starts_with(b"EVAL") && words.len() > 3 {
                    self.state.clients.insert(connection, client);
                }
                if *words[0] == *b"SCAN" {
                    self.state.seen.sweeps.push((now, client));
                }
                return self.after_command(server, client, words, reply, written);
            }
            Event::Closed { connection, .. } => {
                let client = self.state.clients.remove(&connection);
                return self.state.seen.closed.extend(client.map(|client| (now, client)));
            }
            Event::Dialed { client, is_knock } => {
                let Seen { dials, knocks, .. } = &mut self.state.seen;
                return if is_knock { knocks } else { dials }.push((now, client));
            }
            Event::Refused { client } => {
                self.state.seen.troubles[client as usize].add(now, now);
                self.state.seen.out_of_reach[client as usize].add(now, now);
                return self.state.seen.refused_scripts.push(now);
            }
            Event::ScriptsFlushed { .. } => return,
            Event::Reset { client } => {
                return self.state.seen.troubles[client as usize].add(now, now);
            }
            Event::Muted { client } => {
                self.state.seen.mutes.push((now, client));
                // A further lane may be idle for any time. A span without an end would be closed.
                let until = if self.site.lanes > 1 { Time::MAX / 2 } else { now + MUTE_TIME };
                return self.state.seen.troubles[client as usize].add(now, until);
            }
            Event::Stopped { server, kept_until, silently } => {
                self.state.seen.power_cuts.extend(silently.then_some(now));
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
            Event::Migrates => {
                let has_opened = |it| self.view.is_open(it) && !self.state.open.contains(&it);
                let has_returned = self.view.primaries().any(has_opened);
                self.state.seen.registry_returns.extend(has_returned.then_some(now));
            }
            Event::Tick => {}
        }
        self.at_everything();
    }

    fn note_outage(&mut self, server: usize, down: Time, kept_until: Time, kind: Kind) {
        if self.view.primaries().any(|primary| primary == server) {
            let shard = self.view.shard(server);
            self.pages.last_storm.set(Some(self.now));
            let (back, serves) = (self.now, Time::MAX);
            self.state.seen.outages.push(Outage { shard, down, back, serves, kept_until, kind });
            self.quarantine_of(shard)
                .into_iter()
                .for_each(|quarantine| quarantine.ends = down.max(quarantine.begins));
        } else {
            self.state.seen.other_starts.push(self.now);
        }
    }

    /// The quarantine that is going on in a shard.
    fn quarantine_of(&mut self, shard: usize) -> Option<&mut Quarantine> {
        self.state.seen.quarantines.iter_mut().rfind(|it| it.shard == shard && it.ends == Time::MAX)
    }

    fn note_registry(&mut self, server: usize, client: u32, tag: &[u8]) {
        let State { seen, registries, .. } = &mut *self.state;
        let last = seen.heartbeats.iter().rfind(|beat| beat.server == server);
        if last.is_some_and(|last| registries[&(server, last.client)] != tag) {
            seen.registry_changes.push(self.now);
        }
        registries.insert((server, client), tag.to_vec());
    }

    fn note_heartbeat(&mut self, server: usize, client: u32) {
        if self.view.primaries().all(|primary| primary != server) {
            return;
        }
        let (now, shard, is_open) = (self.now, self.view.shard(server), self.view.is_open(server));
        let has_replicas = !self.view.info(server, "replication").contains("connected_slaves:0");
        let life = self.pages.processes.iter().rfind(|it| it.0.0 == client).map_or(0, |it| it.0.1);
        let is_registered = self.registers(server, (client, life), 0);
        let heartbeat = Heartbeat { at: now, client, server, shard, has_replicas, is_registered };
        self.state.seen.heartbeats.push(heartbeat);
        match self.quarantine_of(shard) {
            Some(quarantine) if is_open => (quarantine.ends, quarantine.has_opened) = (now, true),
            None if !is_open => {
                let quarantine =
                    Quarantine { shard, begins: now, ends: Time::MAX, has_opened: false };
                self.state.seen.quarantines.push(quarantine);
            }
            _ => {}
        }
    }

    /// A process that finds only an old primary for the whole margin begins a new epoch there, as a
    /// restart of that server would.
    fn note_return(&mut self, server: usize) {
        let Seen { outages, other_starts, .. } = &mut self.state.seen;
        // The clock of a client may be fast.
        let is_due = |it: &Outage| {
            it.leaves_behind(server, self.now) && it.back + MARGIN * 98 / 100 <= self.now
        };
        other_starts.extend(outages.iter().any(is_due).then_some(self.now));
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
                self.note_holds();
            }
        }
        self.note_marks(server, client, written);
        self.note_flood_keys(words);
        self.note_mentions(server, client, words);
        if let Some(tag) = written.iter().find_map(|name| name.strip_prefix(b"lh:life")) {
            self.note_registry(server, client, tag);
            if words.iter().any(|word| **word == *b"back") {
                self.note_return(server);
            }
            self.note_heartbeat(server, client);
            self.note_open();
            self.check_held(|_| true);
        }
    }

    fn at_everything(&mut self) {
        let (view, now) = (self.view, self.now);
        for (client, troubles) in (0..).zip(&mut self.state.seen.troubles).skip(1) {
            troubles.note(!view.is_in_contact(client), now);
            if troubles.touch(now, now) {
                self.pages.last_storm.set(Some(now));
            }
        }
        for (client, spans) in (0..).zip(&mut self.state.seen.out_of_reach).skip(1) {
            spans.note(!view.reaches_all(client), now);
        }
        let old_primaries = &mut self.state.seen.old_primaries;
        old_primaries.note(view.has_old_primary(), now);
        // One that is demoted at the promotion has not gone on.
        old_primaries.0.pop_if(|(from, to)| from == to);
        let refuses = |server| view.is_up(server) && !view.serves(server);
        self.state.seen.refusals.note(view.primaries().any(refuses), now);
        for outage in self.state.seen.outages.iter_mut().filter(|it| it.serves == Time::MAX) {
            if !view.primaries().any(|it| view.shard(it) == outage.shard && refuses(it)) {
                outage.serves = now;
            }
        }
        self.state.seen.migrations.note(view.is_migrating(), now);
        self.note_open();
        self.check_held(|_| true);
        self.note_guards();
        self.note_holds();
        // Once a second, since it takes long to read them.
        if now.subsec_nanos() == 0 {
            self.check_manifests();
            self.state.seen.connections.push((now, view.connections_of(1)));
        }
        for (key, (_, name)) in self.pages.keys.iter().enumerate() {
            self.state.seen.moves[key].note(view.owners(name.as_bytes()).next().is_none(), now);
            self.check_left_over(key);
        }
    }

    fn note_open(&mut self) {
        self.state.open = self.view.primaries().filter(|it| self.view.is_open(*it)).collect();
    }
}

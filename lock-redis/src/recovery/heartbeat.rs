//! One call of the heartbeat script: this process says what it may hold, and learns who is awaited.

use std::{mem, sync::atomic::Ordering, time::Duration};

use futures::future::BoxFuture;
use leasehold::{Result, Timestamp};

use super::{
    absent::Absent,
    coverage::Covered,
    log,
    manifest::{self, Manifest},
    manifest_writer::Drafting,
    memory::Memory,
    registration::{Call, Registration},
    replicas::Replication,
    trust::{Setup, Trust},
};
use crate::{
    args::micros,
    connection::{Connection, Epoch, LastAnswer},
    error::{is_migrating, unavailable},
    reply::{self, Entry, HeartbeatReply, ListSummary, Listed},
    scripts::Op,
    timing::{BEAT, GRACE, LISTED_LONGER},
};

/// If the migration of a slot takes longer than this, it was interrupted.
const INTERRUPTED: Duration = Duration::from_secs(2);

/// About how many bytes of pieces one call brings at most.
const ROOM: usize = 512 * 1024;

/// For how many round trips, and a second more, a process that reclaims for the absent keeps its
/// turn without a report of progress.
const TURN: u32 = 4;

/// For how long an older version counts as present after it was last listed.
const OLDER_VERSIONS_STAY: Duration = Duration::from_secs(3600);

/// What a heartbeat says of this process.
struct Statement {
    call: Call,
    /// For how long to list it: on a server alone, and where an old primary may go on.
    lasts: [Duration; 2],
    /// The head of its manifest. Empty if it writes none.
    head: String,
    /// The processes whose pieces it brings, each with the last one that the server has.
    brings: Vec<(String, u64)>,
}

impl Registration {
    /// Sends a heartbeat, and further ones for as long as the server wants pieces of manifests that
    /// this process has.
    pub(super) fn call<'a>(
        &'a self,
        connection: &'a Connection,
        epoch: &'a Epoch,
        memory: &'a mut Memory,
        call: Call,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut sent = self.runtime.now();
            let lasts = self.listing(sent, call);
            let (head, covers, names_leases) = self.next_manifest(memory, sent, call, lasts[1]);
            let stored = memory.writer.stored.max(memory.writer.pieces.first() - 1);
            let brings = names_leases.then(|| (self.name.clone(), stored)).into_iter().collect();
            let mut statement = Statement { call, lasts, head, brings };
            let beat = loop {
                let mut beat = self.send(connection, epoch, memory, &statement, sent).await?;
                let lacks = beat.wanted.iter().find(|(name, _)| *name == self.name).map(|it| it.1);
                if names_leases {
                    memory.writer.stored = lacks.unwrap_or_else(|| memory.writer.pieces.last());
                }
                beat.wanted
                    .retain(|(name, last)| self.pieces(memory, name, *last).next().is_some());
                if call == Call::Reclaiming || beat.wanted.is_empty() {
                    break beat;
                }
                // Renewals wait for a new connection, so a long manifest follows when that is in
                // use.
                let own = lacks.into_iter().flat_map(|last| memory.writer.pieces.from(last + 1));
                let is_long = own.map(|(_, text)| text.len()).sum::<usize>() > ROOM;
                if is_long && !epoch.is_settled() && !matches!(call, Call::Grant(_)) {
                    self.process.leases.change().outdated.insert(self.number);
                    self.judge_primary(connection, epoch, &beat, None, sent);
                    return Ok(());
                }
                if beat.wanted == statement.brings {
                    return Err(unavailable("the server does not store the pieces of a manifest"));
                }
                (statement.call, statement.brings) = (Call::Update, beat.wanted);
                sent = self.runtime.now();
            };
            let is_whole =
                self.publishes_manifest && matches!(call, Call::Heartbeat | Call::Update);
            self.process.leases.published(self.number, &covers, is_whole);
            self.judge_primary(connection, epoch, &beat, is_whole.then_some(covers), sent);
            Ok(())
        })
    }

    /// One call of the heartbeat script.
    async fn send(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        memory: &mut Memory,
        statement: &Statement,
        sent: Timestamp,
    ) -> Result<Box<Listed>> {
        let (keyspace, failover) = (self.keyspace(), self.majority.failover());
        let asks = statement.call == Call::Heartbeat && memory.copies.are_due(sent);
        let args = self.args(epoch, memory, statement, asks, sent);
        let args: Vec<_> = args.iter().map(String::as_bytes).collect();
        let answer = connection.run(Op::Heartbeat, &keyspace.registry(epoch.mark()), &args).await;
        let migrating = matches!(&answer, Err(error) if is_migrating(error));
        if !migrating {
            memory.open_since = None;
        } else if sent.since(*memory.open_since.get_or_insert(sent)) >= INTERRUPTED {
            memory.open_since = None;
            self.list_is_stuck.store(true, Ordering::Relaxed);
            self.call_soon();
        }
        let HeartbeatReply::Listed(mut beat) = reply::heartbeat(&answer?)? else {
            // The connections are replaced, and the new ones find the next epoch.
            epoch.end();
            return Err(unavailable("the server restarted a moment ago"));
        };

        let now = self.runtime.now();
        let listed = sent + Duration::from_micros(beat.until.saturating_sub(beat.now));
        self.listed.store(listed.as_nanos(), Ordering::SeqCst);
        self.unlisted.store(beat.until == 0 && beat.alone, Ordering::SeqCst);
        if !epoch.has_answer() {
            memory.absent = Absent::default();
            if beat.was_open && beat.since != memory.settled_since {
                self.forget_late_releases(&beat, sent);
            }
        }
        memory.answered(epoch.mark(), &beat, sent);
        memory.round_trip = now.since(sent);
        if !beat.absent.is_empty() && beat.closed == 0 {
            // Their keys are free until the heartbeat has reclaimed their leases.
            self.call_soon();
        }
        (memory.list, memory.failover) = (keyspace.life(), failover.unwrap_or_default());
        if let Some(ListSummary { ends, needs }) = beat.summary {
            // Some other process has read the list within the last heartbeat.
            let listed_from = needs.unwrap_or_else(|| beat.now.saturating_sub(micros(BEAT)));
            memory.copies.summarize(listed_from, memory.local(ends), sent);
        } else if asks {
            self.remember(memory, mem::take(&mut beat.others), sent);
        }
        let last = LastAnswer::of(&beat, keyspace.life(), sent, now);
        let grants = last.grants();
        epoch.note_answer(last);
        self.grants.send_replace(grants);
        log::report_answer(connection.address(), epoch, grants, now);
        Ok(beat)
    }

    /// Called when this process comes to an epoch that has not waited for it. Behind one address,
    /// nothing tells it when its old primary was replaced. What that one granted after the first
    /// second may follow a lease that is over there, but was extended here. A release must not end
    /// that lease.
    fn forget_late_releases(&self, beat: &Listed, sent: Timestamp) {
        if self.majority.setup() == Setup::Address {
            let age = Duration::from_micros(beat.now.saturating_sub(beat.since));
            let answered = &mut self.process.leases.table.lock().releases.answered;
            answered.forget_since(self.number, (sent + GRACE).before(age));
        }
    }

    /// The arguments that `arguments.lua` names. `asks`: for the list or its summary.
    fn args(
        &self,
        epoch: &Epoch,
        memory: &mut Memory,
        Statement { call, lasts, head, brings }: &Statement,
        asks: bool,
        now: Timestamp,
    ) -> Vec<String> {
        // If the list had a name in another slot until now, or the epoch is new, all that this
        // process remembers is sent along.
        let moved = memory.has_another_list(&self.keyspace().life());
        let brings_all = moved || !epoch.has_answer();
        let knows = match moved {
            true if !epoch.has_answer() => "new".to_owned(),
            true if epoch.is_open() => format!("kept {} after {}", epoch.knows(), memory.flushes),
            true => format!("new after {}", memory.flushes),
            false => epoch.knows(),
        };
        let (listed, [setup, setup_with_replicas]) = (memory.take_listed(), self.setups());
        let (reclaimed_for, has_progressed) = memory.absent.take_args();
        let mut args = vec![
            epoch.mark().to_owned(),
            knows,
            self.name.clone(),
            if *call == Call::Heartbeat { listed } else { String::new() },
            micros(lasts[0]).to_string(),
            micros(lasts[1]).to_string(),
            micros(self.grace.max(epoch.least_quarantine())).to_string(),
            memory.latest(now).to_string(),
            micros(self.older).to_string(),
            if asks { memory.copies.draw(self.runtime.entropy()) } else { String::new() },
            head.clone(),
            setup,
            setup_with_replicas,
            reclaimed_for,
            if *call == Call::Reclaiming { "reclaiming" } else { "" }.to_owned(),
            memory.revoked.arg(brings_all, now),
            memory.copies.origin.clone(),
            if brings_all { memory.copies.fleet_arg(now) } else { String::new() },
            micros(GRACE + memory.round_trip * TURN).to_string(),
            if has_progressed { "1" } else { "" }.to_owned(),
        ];
        let (mut pieces, mut bytes) = (Vec::new(), 0);
        for (name, last) in brings {
            for (number, text) in self.pieces(memory, name, *last) {
                if bytes >= ROOM {
                    break;
                }
                bytes += name.len() + text.len();
                pieces.extend([name.clone(), number.to_string(), text.to_owned()]);
            }
        }
        args.push((pieces.len() / 3).to_string());
        args.append(&mut pieces);
        if brings_all {
            args.extend(memory.copies.args(now));
        }
        args
    }

    /// The pieces of a process's manifest that follow the one with the number `last`.
    fn pieces<'a>(
        &self,
        memory: &'a Memory,
        name: &str,
        last: u64,
    ) -> impl Iterator<Item = (u64, &'a str)> + use<'a> {
        let own = (name == self.name).then_some(&memory.writer.pieces);
        own.or_else(|| memory.copies.pieces(name)).into_iter().flat_map(move |it| it.from(last + 1))
    }

    /// Replaces the remembered processes by these, each with its end on the server's clock.
    pub(super) fn remember(&self, memory: &mut Memory, all: Vec<Entry>, now: Timestamp) {
        if all
            .iter()
            .any(|(_, _, manifest)| Manifest::read(manifest).is_none_or(|it| it.pieces.is_none()))
        {
            let until = now + OLDER_VERSIONS_STAY;
            self.older_versions_until.store(until.as_nanos(), Ordering::Relaxed);
        }
        let is_whole = all.iter().all(|(_, _, manifest)| !manifest.is_empty());
        memory.copies.origin = if is_whole { memory.epoch_and_time(now) } else { String::new() };
        let all: Vec<_> = all
            .into_iter()
            .map(|(name, ends, manifest)| (name, memory.local(ends), manifest))
            .collect();
        memory.copies.replace(all.into_iter(), memory.latest(now), now);
    }

    /// For how long to list this process: on a server alone, and where an old primary may go on.
    fn listing(&self, sent: Timestamp, call: Call) -> [Duration; 2] {
        let longer = |ttl: Duration, by| if ttl.is_zero() { ttl } else { ttl + by };
        let leases = &self.process.leases;
        // Only a heartbeat shortens the listing, so a grant need not look at the other leases.
        let lasts = || match call {
            Call::Grant(ttl) if !ttl.is_zero() => ttl + LISTED_LONGER,
            _ => longer(leases.longest(self.number, sent), LISTED_LONGER),
        };
        // A heartbeat may shorten the listing, so `listed` is lowered before. The second `lasts()`
        // covers every lease that was recorded until then. An operation that records a lease later
        // sees that the lease is not covered.
        if call == Call::Heartbeat {
            self.listed.fetch_min((sent + lasts()).as_nanos(), Ordering::SeqCst);
        }
        self.unlisted.store(false, Ordering::SeqCst);
        let lasts = lasts();
        [lasts, longer(leases.longest_ever(), self.margin).max(lasts)]
    }

    /// The head of the next manifest, the leases that it covers, and whether it names them. With
    /// replicas, this process is `listed` for so long.
    fn next_manifest(
        &self,
        memory: &mut Memory,
        now: Timestamp,
        call: Call,
        listed: Duration,
    ) -> (String, Vec<Covered>, bool) {
        if !self.publishes_manifest {
            return Default::default();
        }
        let (writer, leases) = (&mut memory.writer, &self.process.leases);
        let counted = self.trust.lock().as_ref().and_then(Trust::grants_until);
        let drafting = Drafting { node: self.number, now, margin: self.margin, counted };
        let covers = match call {
            Call::Grant(_) => {
                writer.add(leases, &mem::take(&mut *self.to_publish.lock()), drafting)
            }
            // The others have no later piece, in case this process does not get to the end.
            Call::Reclaiming => writer.add(leases, &[], drafting),
            Call::Heartbeat | Call::Update => writer.update(leases, drafting),
        };
        let (number, rest, pieces) = writer.head(drafting);
        // A holder that is not notified goes on with a lease that no manifest names. So the next
        // primary must wait for all that this process may hold.
        if self.has_replicas() && !self.process.notifies_holders() {
            let none = pieces.end() + 1..=*pieces.end();
            return (manifest::head(number, rest.max(listed), self.stores, &none), covers, false);
        }
        (manifest::head(number, rest, self.stores, &pieces), covers, true)
    }

    /// The setup as `manifests.lua` names it: while the server shows no replica, and if it does.
    fn setups(&self) -> [String; 2] {
        let [alone, with_replicas] = match self.majority.setup() {
            _ if !self.publishes_manifest => ["alone"; 2].map(str::to_owned),
            Setup::Sentinels => ["sentinels"; 2].map(str::to_owned),
            Setup::Cluster => ["cluster"; 2].map(str::to_owned),
            Setup::Address => ["alone".to_owned(), micros(self.margin).to_string()],
        };
        [if self.has_replicas() { with_replicas.clone() } else { alone }, with_replicas]
    }

    /// Records what an answer says of the replicas. The call was sent at `sent`, with a manifest
    /// that `covers` all leases, or with none that does.
    fn judge_primary(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        beat: &Listed,
        covers: Option<Vec<Covered>>,
        sent: Timestamp,
    ) {
        let replicas = self.majority.replicas();
        let mut known = self.trust.lock();
        // Read under the lock, it is later than every grant that has counted.
        let now = self.runtime.now();
        known.take_if(|trust| trust.mark != epoch.mark());
        let trust = known.get_or_insert_with(|| {
            Trust::new(epoch.mark(), connection.address(), self.majority.setup(), sent)
        });
        let seen = Replication::read(&beat.replication);
        let replicated = trust.called(&seen, covers, replicas, [sent, now], self.margin);
        drop(known);
        self.process.leases.replicated(&replicated.unwrap_or_default());
    }
}

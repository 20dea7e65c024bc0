//! The finer assumptions of `docs/internals/search.md`, applied to what really happened to a lease.
//!
//! Plans are not restricted to these assumptions. So a run has leases that must survive its faults,
//! and others that need not.

use std::time::Duration;

use leasehold_testkit::harness::Run;

use super::{
    events::{Grant, Heartbeat, Kind, Outage, Seen, Spans, Stored},
    manifests::PUBLISHED_AHEAD,
};
use crate::{
    book::{Pages, Process, Revocation, Tenure, Time},
    setup::Setup,
    site::Deployment,
    theme::Theme,
};

const SECOND: Duration = Duration::from_secs(1);
/// How long before and after an outage a process must be in contact.
const AROUND: Duration = Duration::from_secs(2);
/// The same before the outage for a process that is to know the locks of others.
pub(super) const TO_READ: Duration = Duration::from_secs(4);
const TO_READ_IN_A_FLEET: Duration = Duration::from_secs(7);
/// How much of its data a server may lose in a restart, and still know an absent holder's locks.
const LOST_IN_A_RESTART: Duration = Duration::from_secs(2);
/// For how long an old primary may go on with a lock that its replica no longer follows.
const LOST_IN_A_FAILOVER: Duration = Duration::from_secs(8);
/// The default of `quarantine_margin`.
pub(super) const MARGIN: Duration = Duration::from_secs(12);
/// Outages that are closer to each other count as one.
const APART: Duration = Duration::from_secs(7);
/// For how long after a failover Sentinels or a Cluster can still confirm the old primary.
pub(super) const CONFIRMED_FOR: Duration = Duration::from_millis(3_500);

/// All that is known of a run when it is over.
pub(super) struct Facts<'a> {
    pub(super) site: &'a Deployment,
    pub(super) pages: &'a Pages,
    pub(super) seen: &'a Seen,
    /// When each client was frozen.
    pub(super) frozen: Vec<Spans>,
    /// When its own code could not run, although its backend could.
    pub(super) blocked: Vec<Spans>,
    /// When any fault was going on.
    pub(super) faults: Spans,
    /// The same without the faults that only fail single calls.
    pub(super) lasting_faults: Spans,
    /// When a server refused everything.
    pub(super) throttled: Spans,
    /// When the servers' clock was set, and whether forward.
    pub(super) steps: Vec<(Time, bool)>,
}

impl<'a> Facts<'a> {
    pub(super) fn new(run: &Run, site: &'a Deployment, pages: &'a Pages, seen: &'a Seen) -> Self {
        let frozen = vec![Spans::default(); site.clients as usize + 1];
        let mut facts = Self {
            site,
            pages,
            seen,
            blocked: frozen.clone(),
            frozen,
            faults: Spans::default(),
            lasting_faults: Spans::default(),
            throttled: Spans::default(),
            steps: Vec::new(),
        };

        for note in &run.faults {
            let [from, to] = [note.from_ns, note.to_ns].map(Time::from_nanos);
            facts.faults.add(from, to);
            let is_of_a_call =
                ["lose", "delay", "refuse script"].iter().any(|verb| note.words.starts_with(verb));
            if !is_of_a_call || to > from + AROUND {
                facts.lasting_faults.add(from, to);
            }

            if let Some(client) = note.client.filter(|_| note.words.starts_with("pause")) {
                facts.frozen[client as usize].add(from, to);
            } else if let Some(client) = note.client.filter(|_| note.words.starts_with("block")) {
                facts.blocked[client as usize].add(from, to);
            } else if note.words.starts_with("throttle") {
                facts.throttled.add(from, to);
            } else if note.words.starts_with("step clock of server") {
                facts.steps.push((from, note.words.contains("by +")));
            }
        }

        for &at in &seen.refused_scripts {
            facts.faults.add(at, at);
        }
        facts
    }

    /// When a process started, and when it ended.
    pub(super) fn life(&self, process: Process) -> (Time, Time) {
        let mut all = self.pages.processes.iter();
        all.find(|it| it.0 == process).map_or((Time::MAX, Time::MAX), |it| (it.1, it.2))
    }

    /// Whether a process was neither frozen, cut off nor delayed for all of this time.
    pub(super) fn is_in_contact(&self, process: Process, from: Time, to: Time) -> bool {
        let (client, (started, ended)) = (process.0 as usize, self.life(process));
        let from = from.max(started);
        ended >= to
            && !self.seen.troubles[client].touch(from, to)
            && !self.frozen[client].touch(from, to)
    }

    /// Whether the process that has sent this heartbeat was in contact from then until `to`.
    pub(super) fn stays_in_contact(&self, heartbeat: &Heartbeat, to: Time) -> bool {
        self.pages.processes.iter().any(|(process, started, _)| {
            process.0 == heartbeat.client
                && *started <= heartbeat.at
                && self.is_in_contact(*process, heartbeat.at, to)
        })
    }

    /// Whether no server was away at any of this time, and no slot moved.
    pub(super) fn are_servers_calm(&self, from: Time, to: Time) -> bool {
        !self.seen.migrations.touch(from, to)
            && self.seen.outages.iter().all(|it| it.down > to || it.back < from)
    }

    /// The same, and no process can still have been with an old primary, or have refused the new
    /// one.
    pub(super) fn are_servers_settled(&self, from: Time, to: Time) -> bool {
        self.are_servers_calm(from, to) && !self.has_old_primary(from.saturating_sub(MARGIN), to)
    }

    /// The same, and no primary has refused writes.
    pub(super) fn are_servers_serving(&self, from: Time, to: Time) -> bool {
        self.are_servers_settled(from, to) && !self.seen.refusals.touch(from, to)
    }

    /// Whether an old primary behind one address has gone on at any of this time.
    fn has_old_primary(&self, from: Time, to: Time) -> bool {
        let goes_on = |it: &Outage| {
            it.down <= to && matches!(it.kind, Kind::Failover { demoted, .. } if demoted >= from)
        };
        self.site.setup == Setup::Address && self.seen.outages.iter().any(goes_on)
    }

    /// The grant behind a tenure's guard, or else its last one.
    pub(super) fn grant(&self, number: usize) -> Option<&Grant> {
        let (grants, got) = (&self.seen.stored[number].grants, self.pages.tenures[number].got);
        let its = grants.iter().find(|grant| got.is_some_and(|(_, token)| token == grant.token));
        if self.site.setup == Setup::Quorum { grants.first() } else { its.or(grants.last()) }
    }

    /// The losses of data until `until` that may have taken this lease.
    pub(super) fn losses(&self, number: usize, until: Time) -> impl Iterator<Item = &Outage> {
        let (grant, tenure) = (self.grant(number), &self.pages.tenures[number]);
        let is_anywhere = self.site.setup == Setup::Quorum
            || self.seen.moves[tenure.key].touch(tenure.requested_at, until);
        self.seen.outages.iter().filter(move |loss| {
            let Some(grant) = grant.filter(|it| is_anywhere || it.shard == loss.shard) else {
                return false;
            };
            let is_before = grant.at <= loss.back || loss.leaves_behind(grant.server, grant.at);
            loss.has_lost_data() && loss.down <= until && is_before
        })
    }

    /// Whether an old primary behind one address has a new epoch, and goes on at any of this time.
    /// No process can tell it from the next one.
    pub(super) fn has_two_newest_primaries(&self, from: Time, to: Time) -> bool {
        let has_restarted = |it: &Outage| {
            let Kind::Failover { demoted, .. } = it.kind else { return false };
            let mut starts = self.seen.other_starts.iter();
            demoted >= from && starts.any(|at| (it.back..demoted.min(to)).contains(at))
        };
        self.site.setup == Setup::Address && self.seen.outages.iter().any(has_restarted)
    }

    /// Whether an old primary goes on at any of this time, and the next one has lost data beside
    /// it. Nothing tells the processes of the old one, and the next no longer waits for them.
    fn has_forgotten_an_old_primary(&self, from: Time, to: Time) -> bool {
        let is_beside_it = |it: &Outage| {
            matches!(it.kind, Kind::Restart | Kind::Flush)
                && it.has_lost_data()
                && it.down <= to
                && self.has_old_primary(it.down, it.back)
        };
        self.has_old_primary(from, to) && self.seen.outages.iter().any(is_beside_it)
    }

    pub(super) fn may_be_revoked(&self, number: usize, until: Time) -> bool {
        let Tenure { request, requested_at, .. } = self.pages.tenures[number];
        // The keys of one request are lost together.
        self.pages.revocations.iter().any(|it| {
            self.pages.siblings(request).any(|sibling| self.pages.tenures[sibling].key == it.key)
                && it.requested_at <= until
                && it.responded_at.is_none_or(|at| at >= requested_at)
        })
    }

    /// Whether the process that has revoked this lease, or one that has read of that, has been in
    /// contact until `until`.
    pub(super) fn remembers_revocation(&self, number: usize, until: Time) -> bool {
        let Some(revoked) = self.seen.stored[number].revoked else { return false };
        let is_its = |revocation: &&Revocation| {
            revocation.key == self.pages.tenures[number].key
                && (revocation.requested_at..=revocation.responded_at.unwrap_or(Time::MAX))
                    .contains(&revoked)
        };

        let read = revoked + SECOND + TO_READ;
        let has_reader = self.site.theme != Theme::Fleet
            && self.keeps_data(revoked, read)
            && self.pages.processes.iter().any(|&(process, started, _)| {
                started <= revoked && self.is_in_contact(process, revoked, until)
            });
        let needed_until = if has_reader { until.min(read) } else { until };

        let is_remembered = |&Revocation { by, requested_at, responded_at, .. }: &Revocation| {
            responded_at
                .is_some_and(|responded_at| self.are_servers_calm(requested_at, responded_at))
                && self.is_in_contact(by, requested_at, needed_until)
                && !self.is_only_on_old_primary(by, revoked, until)
        };
        self.pages.revocations.iter().filter(is_its).any(is_remembered)
            && !self.seen.migrations.touch(revoked, until)
    }

    /// Whether a failover behind one address has lost a revocation, and the process that made it
    /// still uses the old primary at `until`. It can't restore the revocation before it switches.
    fn is_only_on_old_primary(&self, revoker: Process, revoked: Time, until: Time) -> bool {
        let is_lost_in = |outage: &Outage| {
            let Kind::Failover { demoted, .. } = outage.kind else { return false };
            let has_switched = self.seen.heartbeats.iter().any(|beat| {
                beat.client == revoker.0 && beat.at >= outage.back && beat.at + SECOND <= until
            });
            outage.kept_until <= revoked
                && (outage.back..=demoted).contains(&until)
                && !has_switched
        };
        self.site.setup == Setup::Address && self.seen.outages.iter().any(is_lost_in)
    }

    /// Whether nothing that the guarantees admit can have ended this lease before `until`.
    pub(super) fn must_last(&self, number: usize, until: Time) -> bool {
        let tenure = &self.pages.tenures[number];
        let is_cut_short = self
            .steps
            .iter()
            .any(|(at, forward)| *forward && (tenure.requested_at..=until).contains(at));
        !self.may_be_revoked(number, until)
            && !is_cut_short
            && !self.has_two_newest_primaries(tenure.requested_at, until)
            && !self.has_forgotten_an_old_primary(tenure.requested_at, until)
            && self.losses(number, until).all(|it| self.survives(number, it, until))
    }

    /// Whether a lease that need not last has taken the place of this one. An old primary that goes
    /// on gives out greater tokens, and the greatest token wins when both are reclaimed.
    pub(super) fn may_be_displaced(&self, number: usize, until: Time) -> bool {
        let (tenure, Some(grant)) = (&self.pages.tenures[number], self.grant(number)) else {
            return false;
        };
        let is_rival = |other: usize| {
            let theirs = &self.pages.tenures[other];
            let counts = theirs.got.is_some() || self.site.setup == Setup::Address;
            let is_later =
                self.grant(other).is_some_and(|it| it.at <= until && it.token > grant.token);
            theirs.key == tenure.key && counts && is_later && !self.must_last(other, until)
        };
        let has_failed_over =
            self.losses(number, until).any(|it| matches!(it.kind, Kind::Failover { .. }));
        has_failed_over && (0..self.seen.stored.len()).any(is_rival)
    }

    fn survives(&self, number: usize, loss: &Outage, until: Time) -> bool {
        let tenure = &self.pages.tenures[number];
        let is_hidden = loss.kind == Kind::Flush
            && self.seen.registry_returns.iter().any(|at| (loss.back..=until).contains(at));
        if is_hidden || self.steps.iter().any(|(at, _)| *at <= until) {
            return false;
        }
        let (begins, ends) = self.incident(loss, until);
        let key_has_moved = self.seen.moves[tenure.key].touch(tenure.requested_at, until);
        let has_moved = key_has_moved
            || self.seen.migrations.touch(begins.saturating_sub(APART), until)
            || self.has_missed_a_move(number, begins);
        match loss.kind {
            Kind::Failover { old, .. } => {
                let is_close =
                    self.last_prolonged(number, old, loss) <= loss.kept_until + LOST_IN_A_FAILOVER;
                let is_known = self.is_published(number, loss, loss.kept_until)
                    || self.gives_up(number, loss, until);
                let is_known = is_known && !has_moved && !self.has_new_replica(loss);
                is_close && (is_known || (self.site.full_quarantine && !key_has_moved))
            }
            _ if self.site.full_quarantine => !key_has_moved,
            Kind::Restart | Kind::Flush => {
                // The servers of a quorum tell nobody of a flush.
                let is_told = loss.kind == Kind::Restart || self.site.setup != Setup::Quorum;
                let reclaims = self.listens(tenure.process, loss)
                    && self.is_in_contact(tenure.process, begins.saturating_sub(AROUND), ends);
                let is_kept = loss.down <= loss.kept_until + LOST_IN_A_RESTART
                    && self.is_published(number, loss, loss.kept_until);
                let is_known = is_kept || is_told && self.has_witness(number, loss, until);
                (is_told && reclaims && !key_has_moved) || (is_known && !has_moved)
            }
        }
    }

    /// Whether a slot has moved during this tenure, and its holder was not in contact for a
    /// heartbeat between that and `before`. A registry that gets a new name begins without it.
    fn has_missed_a_move(&self, number: usize, before: Time) -> bool {
        let Tenure { process, requested_at, .. } = self.pages.tenures[number];
        let moves = self.seen.migrations.0.iter().map(|(_, ended)| *ended);
        let Some(last) = moves.filter(|ended| (requested_at..before).contains(ended)).max() else {
            return false;
        };

        let mut starts =
            (0..).map(|seconds| last + SECOND * seconds).take_while(|from| *from + APART <= before);
        !starts.any(|from| self.is_in_contact(process, from, from + TO_READ))
    }

    /// Whether the replica that takes over behind one address has only just become one. The
    /// manifests then say that their primary has no replica.
    fn has_new_replica(&self, loss: &Outage) -> bool {
        let is_recent = |it: &Outage| {
            matches!(it.kind, Kind::Failover { demoted, .. }
                if it.back < loss.back && demoted <= loss.back && loss.kept_until < demoted + TO_READ)
        };
        self.site.setup == Setup::Address && self.seen.outages.iter().any(is_recent)
    }

    /// From when until when a process must be in contact for this loss and the outages around it.
    fn incident(&self, loss: &Outage, until: Time) -> (Time, Time) {
        let (mut begins, mut ends) = (loss.down, loss.serves.min(until));
        let outages =
            self.seen.outages.iter().filter(|it| it.shard == loss.shard && it.down <= until);
        for outage in outages.clone().chain(outages.rev()) {
            let serves = outage.serves.min(until);
            if outage.down < ends + APART && begins < serves + APART {
                (begins, ends) = (begins.min(outage.down), ends.max(serves));
            }
        }
        (begins, until.min(ends + AROUND))
    }

    /// Whether the holder was in contact for a second with the lease as this loss has found it, and
    /// that before `before`.
    pub(super) fn is_published(&self, number: usize, loss: &Outage, before: Time) -> bool {
        let (process, changed) = (self.pages.tenures[number].process, self.changed(number, loss));
        let seconds = (0..).map(|quarter| changed + SECOND * quarter / 4);
        seconds.take_while(|from| *from + SECOND <= before).any(|from| {
            self.is_in_contact(process, from, from + SECOND)
                && self.are_servers_calm(from.saturating_sub(AROUND), from + SECOND)
        })
    }

    /// The last change of a lease that this loss can take, and that no earlier manifest covers.
    fn changed(&self, number: usize, loss: &Outage) -> Time {
        let tenure = &self.pages.tenures[number];
        if tenure.terms.ttl <= PUBLISHED_AHEAD {
            return tenure.changed;
        }
        let renewals = self.seen.stored[number]
            .prolonged
            .iter()
            .filter(|(server, at, _)| *at <= loss.down || loss.leaves_behind(*server, *at));
        renewals.map(|(_, at, _)| *at).fold(tenure.changed, Time::max)
    }

    /// Whether a process can notice this loss at once. Only a `Locker` listens for a flush.
    fn listens(&self, process: Process, loss: &Outage) -> bool {
        loss.kind != Kind::Flush || self.pages.has_locker(process)
    }

    /// Whether a process had a lock before this time.
    pub(super) fn has_locked(&self, process: Process, before: Time) -> bool {
        let mut its = self.pages.tenures.iter().filter(|it| it.process == process);
        its.any(|it| it.got.is_some_and(|(at, _)| at <= before))
    }

    /// Whether this loss is a power cut that a process may sleep through. Unless it holds a lease
    /// on that server, it asks only every 3 s, which is longer than the shortest quarantine.
    fn may_sleep_through(&self, process: Process, loss: &Outage, until: Time) -> bool {
        let is_held_there = |(tenure, stored): (&Tenure, &Stored)| {
            tenure.process == process
                && tenure.got.is_some_and(|(at, _)| at <= loss.down)
                && tenure.end.is_none_or(|end| end.at >= until)
                && stored.last_valid + SECOND >= until
                && stored.grants.iter().any(|it| it.shard == loss.shard)
        };
        self.seen.power_cuts.contains(&loss.down)
            && loss.serves < loss.down + AROUND
            && !self.pages.tenures.iter().zip(&self.seen.stored).any(is_held_there)
    }

    fn has_witness(&self, number: usize, loss: &Outage, until: Time) -> bool {
        let (begins, mut ends) = self.incident(loss, until);
        // Only the first heartbeat after a flush announces it.
        for flush in
            self.losses(number, ends).filter(|it| it.kind == Kind::Flush && it.down >= begins)
        {
            let mut heartbeats = self.seen.heartbeats.iter();
            let first = heartbeats.find(|it| it.shard == flush.shard && it.at >= flush.down);
            ends = ends.max(first.map_or(until, |it| until.min(it.at + AROUND)));
        }
        let to_read = if self.site.theme == Theme::Fleet { TO_READ_IN_A_FLEET } else { TO_READ };
        let from = begins.saturating_sub(to_read);
        let is_witness = |(process, started, _): &(Process, Time, Time)| {
            // Only a process that has had a lock listens for the news of a flush.
            let is_told = loss.kind != Kind::Flush || self.has_locked(*process, from);
            *started <= from
                && is_told
                && self.listens(*process, loss)
                && !self.may_sleep_through(*process, loss, ends)
                && self.is_in_contact(*process, from, ends)
        };
        self.is_published(number, loss, from + SECOND)
            && self.pages.processes.iter().any(is_witness)
    }

    /// Whether the holder gives its lease up in time by itself, and the next primary waits for
    /// that.
    fn gives_up(&self, number: usize, loss: &Outage, until: Time) -> bool {
        let process = self.pages.tenures[number].process;
        let from = loss.kept_until.saturating_sub(TO_READ);
        let is_registered = self.has_locked(process, from)
            && self.is_in_contact(process, from, loss.kept_until)
            && self.are_servers_calm(from, loss.kept_until.saturating_sub(Duration::from_nanos(1)));
        // Behind one address, a holder believes the old primary for as long as that answers.
        let is_served_on = matches!(loss.kind, Kind::Failover { demoted, .. }
            if self.site.setup == Setup::Address
                && loss.down == loss.back
                && demoted.min(until) > loss.kept_until + LOST_IN_A_FAILOVER);
        is_registered
            && !is_served_on
            && !self.frozen[process.0 as usize].touch(loss.kept_until, until)
    }

    /// When the old primary last gave the lease more time that its holder can have relied on.
    fn last_prolonged(&self, number: usize, old: usize, loss: &Outage) -> Time {
        let counts =
            |at: &Time| !self.site.setup.has_majority() || *at <= loss.back + CONFIRMED_FOR;
        let by_old = self.seen.stored[number].prolonged.iter().filter(|it| it.0 == old);
        by_old.map(|it| it.1).filter(counts).max().unwrap_or_default()
    }

    /// Whether the slot of a tenure's key has ever migrated before this time.
    pub(super) fn has_key_moved(&self, number: usize, until: Time) -> bool {
        self.seen.moves[self.pages.tenures[number].key].touch(Time::ZERO, until)
    }

    /// Whether any shard was in a quarantine at some point in this time.
    pub(super) fn has_quarantine(&self, from: Time, to: Time) -> bool {
        self.seen.quarantines.iter().any(|it| it.begins <= to && it.ends >= from)
    }
}

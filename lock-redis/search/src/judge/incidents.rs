//! The rules by which an [`Incident`] costs no more than the manual says.

use std::{ops::Range, time::Duration};

use leasehold::Loss;

use super::{absence::DOUBT, assumption::Facts, manifests::PUBLISHED_AHEAD};
use crate::{
    book::{Tenure, Time, millis},
    incident::{Incident, Kind, LAGGING, LockAttempt, Replica, shard_of},
    setup::Setup,
};

/// A rule: its name, and the evidence if an incident has broken it.
type Rule = (&'static str, fn(&Facts<'_>, &Incident) -> Option<String>);

const RULES: &[Rule] = &[
    ("an incident has paused the locks for too long", fails_a_try),
    ("a planned failover has paused the locks for over 6 s", prolongs_a_planned_pause),
    ("an incident has held a try beyond its timeout", delays_a_try),
    ("an incident has cost a lease", costs_a_lease),
    ("a holder has relied on a lease that a replica lacks", keeps_an_unreplicated_lease),
    ("an incident has delayed a later handoff", delays_a_handoff),
    ("an incident has cost too many handshakes", costs_handshakes),
    ("a process has hung up on a node that is well", hangs_up),
    ("a busy server was probed", probes_a_busy_server),
    ("a holder has not come back to its server", stays_away),
    ("an incident has cost too many knocks", costs_knocks),
    ("an incident has left connections behind", leaves_connections),
];

/// The clients that hold leases through the incidents.
const HOLDERS: [u32; 2] = [1, 2];

/// The default `op_timeout`, on the slowest clock.
const OP_TIMEOUT: Duration = Duration::from_millis(1_020);

/// The first rule that one of these incidents has broken.
pub(super) fn finding(facts: &Facts<'_>, incidents: &[Incident]) -> Option<String> {
    incidents.iter().find_map(|incident| {
        RULES.iter().find_map(|(rule, evidence)| {
            Some(format!("{rule}: {}, in {incident:?}", evidence(facts, incident)?))
        })
    })
}

fn span(incident: &Incident) -> Range<Time> {
    millis(incident.from)..millis(incident.until)
}

/// For how long an incident may hold this key up, with the round trips of a recovery.
fn pause(facts: &Facts<'_>, incident: &Incident, key: &str) -> Duration {
    let pause = if incident.strikes(key, facts.site) { incident.pause } else { 0 };
    millis(pause) + facts.site.latency * 40
}

fn tries<'a>(
    facts: &'a Facts<'_>,
    incident: &'a Incident,
) -> impl Iterator<Item = &'a LockAttempt> {
    facts.pages.tries.iter().filter(|tried| span(incident).contains(&tried.responded_at))
}

/// The requests that were made before this incident, and that ended after its beginning.
fn tenures<'a>(facts: &'a Facts<'_>, incident: &Incident) -> impl Iterator<Item = &'a Tenure> {
    let from = millis(incident.from);
    let spans_it = move |tenure: &&Tenure| {
        tenure.requested_at < from && tenure.end.is_some_and(|end| end.at > from)
    };
    facts.pages.tenures.iter().filter(spans_it)
}

fn fails_a_try(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let is_due = |tried: &&LockAttempt| {
        tried.requested_at > millis(incident.from) + pause(facts, incident, &tried.key)
    };
    let last =
        tries(facts, incident).filter(is_due).filter(|tried| tried.failure.is_some()).last()?;
    Some(format!("{last:?}"))
}

/// With Sentinels that pause can begin late, so its length has a bound of its own.
fn prolongs_a_planned_pause(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let mut failed = tries(facts, incident).filter(|tried| tried.failure.is_some());
    let pause = failed.next()?.requested_at..failed.last()?.requested_at;
    (incident.kind == Kind::PlannedFailover && pause.end > pause.start + millis(6_000))
        .then(|| format!("{pause:?}"))
}

fn delays_a_try(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let is_late = |tried: &&LockAttempt| {
        !tried.is_first && tried.responded_at > tried.requested_at + OP_TIMEOUT
    };
    Some(format!("{:?}", tries(facts, incident).find(is_late)?))
}

fn costs_a_lease(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    // A majority still names a primary that only stalls, which counts as contact.
    let is_named = facts.site.setup.has_majority()
        && matches!(incident.kind, Kind::Stall | Kind::PausedWrites);
    let may_lose_contact =
        facts.site.replicas > 0 && millis(incident.pause + 1_000) > DOUBT && !is_named;

    tenures(facts, incident).find_map(|tenure| {
        let loss = tenure.end?.loss?;
        let lost = facts.seen.stored[tenure.request].last_valid;
        let key = &facts.pages.keys[tenure.key].0;

        let is_new = tenure.requested_at + millis(2_500) > millis(incident.from);
        // A renewal beyond 60 s needs a manifest of its own, as a new lease does.
        let is_newest = tenure.requested_at + millis(1_500) > millis(incident.from)
            || tenure.terms.ttl > PUBLISHED_AHEAD
            || is_unreplicated(facts, incident, tenure);
        let renewal_pause = match (incident.kind, facts.site.setup) {
            // Only new locks wait for the absent holder.
            (Kind::AbsentAtARestart, Setup::One) => millis(2_000),
            _ => pause(facts, incident, key),
        };

        let is_excused = renewal_pause > tenure.terms.ttl * 3 / 5
            || (loss == Loss::Unconfirmed && is_newest && may_lose_contact)
            || (incident.kind == Kind::AbsentAtAFailover && is_new)
            || (incident.kind == Kind::AbsentAtARestart && is_new && tenure.process.0 == 2);
        (span(incident).contains(&lost) && !is_excused)
            .then(|| format!("{key} with a ttl of {:?} is {loss:?} at {lost:?}", tenure.terms.ttl))
    })
}

/// Whether this lease is one of those that the struck replica of a partition has not received.
fn is_unreplicated(facts: &Facts<'_>, incident: &Incident, tenure: &Tenure) -> bool {
    let key = &facts.pages.keys[tenure.key].0;
    matches!(incident.kind, Kind::Partition(Replica::Hangs | Replica::HasStopped))
        && (facts.site.shards() == 1 || shard_of(key, facts.site) == incident.shard)
        && tenure.got.is_some_and(|(at, _)| {
            (millis(incident.from - LAGGING)..millis(incident.from)).contains(&at)
        })
}

/// That replica may have taken over meanwhile.
fn keeps_an_unreplicated_lease(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let due = millis(incident.from) + DOUBT * 102 / 100;
    let kept = tenures(facts, incident).find(|tenure| {
        is_unreplicated(facts, incident, tenure)
            && facts.seen.stored[tenure.request].last_valid > due
    })?;
    Some(facts.pages.keys[kept.key].0.clone())
}

/// A wait outlasts an incident, and then learns of its turn by a message again.
fn delays_a_handoff(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    // A refused login ends a wait, since its caller must change something.
    if facts.site.is_simple() || matches!(incident.kind, Kind::RefusedLogins) {
        return None;
    }
    let waiter = tenures(facts, incident)
        .find(|tenure| !tenure.terms.renews && !tenure.terms.wait.is_zero())?;
    let holder =
        tenures(facts, incident).find(|tenure| tenure.terms.renews && tenure.key == waiter.key)?;

    let released = holder.end.filter(|end| end.loss.is_none())?.at;
    let got = waiter.got.map(|(at, _)| at);
    let is_late = got.is_none_or(|got| got > released + millis(100) + facts.site.latency * 20);
    is_late.then(|| format!("released at {released:?}, and granted at {got:?}"))
}

/// How many of these events a client has during an incident and its quiet period.
fn count(events: &[(Time, u32)], client: u32, incident: &Incident) -> u32 {
    let during = events.iter().filter(|(at, _)| span(incident).contains(at));
    during.map(|(_, by)| u32::from(*by == client)).sum()
}

/// How many connections a process has when all is well: two to each primary, and one to each
/// Sentinel.
fn connections(facts: &Facts<'_>) -> u32 {
    facts.site.shards() * 2 + if facts.site.setup == Setup::Sentinels { 3 } else { 0 }
}

fn costs_handshakes(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let all = connections(facts);
    let needed = match incident.kind {
        Kind::Stall
        | Kind::ReplicaRestart
        | Kind::Flush
        | Kind::LostScripts
        | Kind::FarNewcomer
        | Kind::StalledSentinel
        | Kind::SlowMigration => 0,
        Kind::OneSilentSentinel | Kind::SilentSentinels => 6,
        // Both connections follow, and again when the server gets its first replica.
        Kind::Restart
        | Kind::RestartInADeployment
        | Kind::LostHost
        | Kind::PowerCut
        | Kind::PlannedFailover
        | Kind::StaleSentinel
        | Kind::SlowAnnouncement
        | Kind::HungPrimary => 4,
        // Each connection has a probe and a successor.
        Kind::HungAndReplaced => 4,
        // One probe, and a witness after 0, 3 and 9 s. A sweep that is held back has its own.
        Kind::PausedWrites => 8,
        Kind::PausedAndReplaced | Kind::PausedAndMoved => 14,
        // In a Cluster, a search may also dial each node.
        Kind::Reset | Kind::ResetWithoutSentinels => all * 2,
        Kind::ResetWhileSlow | Kind::StallWhileSlow => all,
        Kind::LostMajority | Kind::DeadAndBusy => all + 2,
        Kind::DeadConnections | Kind::DeadAfterAStall | Kind::Partition(_) => all * 3,
        Kind::AbsentAtARestart | Kind::AbsentAtAFailover | Kind::RestartWithoutSentinels => {
            all * 3 + 4
        }
        Kind::DeadWithoutProbes => all * 3 + 8,
        // A dial is given up after its `connection_timeout`.
        Kind::ResetInAStall => all * 3 / 2 + incident.lasts / 4_000,
        // The pauses between two dials grow to at least 50 ms, and are longer for a subscription.
        Kind::Quota | Kind::RefusedLogins => all * 2 + incident.pause / 40,
    };

    // A sweep may need a connection of the pool, and a probe if an earlier incident has muted that.
    let allowed = needed + facts.site.shards() + 1;

    // A stall can make the sweep repeat that probe, and a flush can also replace a lane.
    let may_need_another = matches!(incident.kind, Kind::Stall | Kind::Flush);
    HOLDERS.into_iter().find_map(|client| {
        let extra = may_need_another && sweeps_on_a_muted_connection(facts, client, incident);
        let allowed = allowed + u32::from(extra);
        let made = count(&facts.seen.dials, client, incident);
        (made > allowed).then(|| format!("{made} of one process, which needs {allowed}"))
    })
}

/// Whether a client's first sweep since its connections were muted falls into this incident.
fn sweeps_on_a_muted_connection(facts: &Facts<'_>, client: u32, incident: &Incident) -> bool {
    facts.seen.mutes.iter().filter(|(_, by)| *by == client).any(|(muted, _)| {
        let next_sweep = facts.seen.sweeps.iter().find(|(at, by)| *by == client && at > muted);
        next_sweep.is_some_and(|(at, _)| span(incident).contains(at))
    })
}

/// A node that is left over needs its time for an election, and not for handshakes.
fn hangs_up(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let down = millis(incident.from + 1_000)..millis(incident.from + incident.lasts);
    let closed = facts.seen.closed.iter().filter(|(at, _)| down.contains(at)).count();

    // Each process may close the connection of a sweep.
    (incident.kind == Kind::LostMajority && closed > 3).then(|| format!("{closed} connections"))
}

/// Before the limit of silence, only a sweep has a reason to dial.
fn probes_a_busy_server(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let silence = millis(incident.from)..millis(incident.from + 3_500);
    let dials = facts.seen.dials.iter().filter(|(at, _)| silence.contains(at)).count();
    (incident.kind == Kind::DeadAndBusy && dials > 3).then(|| format!("{dials} handshakes"))
}

/// A holder connects however slow its server is, and also without its Sentinels.
fn stays_away(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let broken = match incident.kind {
        Kind::ResetWhileSlow => incident.from + 1_000,
        Kind::RestartWithoutSentinels => incident.from + 4_000,
        _ => return None,
    };
    let fault = millis(broken)..millis(incident.from + incident.lasts);
    let is_back =
        facts.seen.heartbeats.iter().any(|beat| beat.client == 2 && fault.contains(&beat.at));
    (!is_back).then(|| format!("no heartbeat in {fault:?}"))
}

fn costs_knocks(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    // Each silent connection knocks once a second, and so does a search.
    let allowed = (connections(facts) + 1) * (incident.pause.max(incident.lasts) / 1_000 + 3);
    let made =
        HOLDERS.into_iter().map(|client| count(&facts.seen.knocks, client, incident)).max()?;
    (made > allowed).then(|| format!("{made} of one process, which needs {allowed}"))
}

fn leaves_connections(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let mut samples = facts.seen.connections.iter();
    let &(at, open) = samples.rfind(|(at, _)| *at < millis(incident.until))?;

    // A sweep and its probe may be under way. In a Cluster, a search keeps connections for 10 s.
    let spare = facts.site.shards() + 1 + if facts.site.setup == Setup::Cluster { 3 } else { 0 };
    (open > (connections(facts) + spare) as usize).then(|| format!("{open} are open at {at:?}"))
}

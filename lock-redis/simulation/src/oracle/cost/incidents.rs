//! Checks that an [`Incident`] stays within its limits on downtime, lost leases and connections.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use leasehold::Loss;

use crate::{
    client_log::{Acquisition, Time, millis},
    incident::{Incident, Kind, LockAttempt, REPLICA_LAG, Replica, shard_of},
    oracle::{
        facts::Facts,
        observations::{ClientEvent, ConnectionCount, SweepCommand},
        safety::{
            absence::CONTACT_LOSS_LIMIT,
            guards::{expires_after_a_partition, renewal_time_after_a_partition},
            manifests::MAX_PREPUBLISHED_TTL,
        },
    },
    setup::Setup,
};

/// A rule's name, and a check that returns the evidence of a violation.
type Rule = (&'static str, fn(&Facts<'_>, &Incident) -> Option<String>);

const RULES: &[Rule] = &[
    ("an incident has paused the locks for too long", exceeds_downtime),
    ("a planned failover has paused the locks for over 6 s", exceeds_planned_downtime),
    ("an incident has held a try beyond its timeout", exceeds_op_timeout),
    ("an incident has cost a lease", loses_a_lease),
    ("an incident has delayed a later handoff", delays_a_handoff),
    ("an incident has cost too many handshakes", exceeds_handshakes),
    ("a process has hung up on a node that is well", drops_healthy_connections),
    ("a busy server was probed", probes_a_busy_server),
    ("a holder has not come back to its server", fails_to_reconnect),
    ("an incident has cost too many knocks", exceeds_knocks),
    ("an incident has left connections behind", leaks_connections),
];

/// The longest pause between two retries of a release.
const MAX_RELEASE_BACKOFF: Duration = Duration::from_secs(2);

/// A process learns within two heartbeats that the replicas of every shard have its entry.
const ENTRY_REPLICATION: Duration = Duration::from_millis(6_500);

/// The clients that hold leases through the incidents.
const HOLDERS: [u32; 2] = [1, 2];

/// The default `op_timeout`, on the slowest clock.
const OP_TIMEOUT: Duration = Duration::from_millis(1_020);

/// How long a connection may be silent, and how long the pool tries to connect.
const SILENCE_LIMIT: Duration = Duration::from_secs(4);

/// Describes the first violation in these incidents.
pub(super) fn finding(facts: &Facts<'_>, incidents: &[Incident]) -> Option<String> {
    incidents.iter().find_map(|incident| {
        RULES.iter().find_map(|(rule, evidence)| {
            Some(format!("{rule}: {}, in {incident:?}", evidence(facts, incident)?))
        })
    })
}

/// The time of the fault and of the quiet period after it.
fn window(incident: &Incident) -> Range<Time> {
    millis(incident.from)..millis(incident.until)
}

/// How long an incident with this pause may delay calls for a key, including the round trips of
/// recovery.
fn allowed_delay(facts: &Facts<'_>, incident: &Incident, pause: u32, key: &str) -> Duration {
    let pause = if incident.affects(key, facts.deployment) { pause } else { 0 };
    millis(pause) + facts.deployment.latency * 40
}

/// The non-blocking attempts that returned during an incident.
fn attempts<'a>(
    facts: &'a Facts<'_>,
    incident: &'a Incident,
) -> impl Iterator<Item = &'a LockAttempt> {
    facts.log.attempts.iter().filter(|attempt| window(incident).contains(&attempt.responded_at))
}

/// The acquisitions that were waiting or held when the incident began.
fn spanning<'a>(
    facts: &'a Facts<'_>,
    incident: &Incident,
) -> impl Iterator<Item = &'a Acquisition> {
    let from = millis(incident.from);
    let spans_start = move |acquisition: &&Acquisition| {
        acquisition.requested_at < from && acquisition.end.is_some_and(|end| end.at > from)
    };
    facts.acquisitions().filter(spans_start)
}

/// Every attempt after the allowed downtime must succeed.
fn exceeds_downtime(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let is_due = |attempt: &&LockAttempt| {
        let delay = allowed_delay(facts, incident, incident.pause, &attempt.key)
            + release_backoff(facts, incident, &attempt.key);
        attempt.requested_at > millis(incident.from) + delay
    };
    let last = attempts(facts, incident)
        .filter(is_due)
        .filter(|attempt| attempt.failure.is_some())
        .last()?;
    Some(format!("{last:?}"))
}

/// How much longer a key may stay locked because an attempt got it just as the incident began. Its
/// release may have failed, and then waits for the next retry.
fn release_backoff(facts: &Facts<'_>, incident: &Incident, key: &str) -> Duration {
    let from = millis(incident.from);
    let is_granted_at_start = |attempt: &LockAttempt| {
        attempt.key == key
            && attempt.failure.is_none()
            && (attempt.requested_at..=attempt.responded_at + facts.deployment.latency)
                .contains(&from)
    };
    let is_held = facts.log.attempts.iter().any(is_granted_at_start);
    if is_held { MAX_RELEASE_BACKOFF } else { Duration::ZERO }
}

/// With Sentinel, the downtime of a planned failover can begin late, so its length is limited too.
fn exceeds_planned_downtime(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let mut failed = attempts(facts, incident).filter(|attempt| attempt.failure.is_some());
    let pause = failed.next()?.requested_at..failed.last()?.requested_at;
    (incident.kind == Kind::PlannedFailover && pause.end > pause.start + millis(6_000))
        .then(|| format!("{pause:?}"))
}

/// An attempt must return within `op_timeout`, unless it also waits for the first connection.
fn exceeds_op_timeout(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let is_late = |attempt: &&LockAttempt| {
        !attempt.is_first && attempt.responded_at > attempt.requested_at + OP_TIMEOUT
    };
    Some(format!("{:?}", attempts(facts, incident).find(is_late)?))
}

/// A lease must survive, unless its TTL is too short for the downtime or it is too new to be known.
fn loses_a_lease(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    // A majority still confirms a stalled primary, which counts as contact.
    let is_confirmed = facts.deployment.setup.has_majority()
        && matches!(incident.kind, Kind::Stall | Kind::PausedWrites);
    let may_lose_contact = facts.deployment.replicas > 0
        && millis(incident.pause + 1_000) > CONTACT_LOSS_LIMIT
        && !is_confirmed;

    spanning(facts, incident).find_map(|acquisition| {
        let loss = acquisition.end?.loss?;
        let lost = facts.observed.leases[acquisition.request].last_valid;
        let key = &facts.log.keys[acquisition.key].name;

        // A renewal beyond 60 s needs a manifest of its own, as a new lease does.
        let is_new = acquisition.requested_at + millis(1_500) > millis(incident.from);
        let may_be_unreplicated = (is_new && !has_older_entry(facts, incident, acquisition))
            || acquisition.options.ttl > MAX_PREPUBLISHED_TTL
            || is_unreplicated(facts, incident, acquisition);
        let renewal_pause =
            allowed_delay(facts, incident, incident.renewal_pause(facts.deployment), key);

        let ttl = acquisition.options.ttl;
        let is_absent_too_long = expires_after_a_partition(facts, acquisition.request)
            && millis(incident.lasts) + renewal_time_after_a_partition(ttl) > ttl * 3 / 5;

        let is_excused = renewal_pause > ttl * 3 / 5
            || (loss == Loss::Unconfirmed && may_be_unreplicated && may_lose_contact)
            || (incident.kind == Kind::AbsentAtAFailover && is_absent_too_long);
        (window(incident).contains(&lost) && !is_excused)
            .then(|| format!("{key} with a ttl of {ttl:?} is {loss:?} at {lost:?}"))
    })
}

/// Whether the replicas have had time to get a registry entry that outlasts this lease.
fn has_older_entry(facts: &Facts<'_>, incident: &Incident, acquisition: &Acquisition) -> bool {
    facts.acquisitions().any(|older| {
        older.process == acquisition.process
            && older.options.ttl >= acquisition.options.ttl
            && older.acquired_at().is_some_and(|at| at + ENTRY_REPLICATION <= millis(incident.from))
    })
}

/// Whether this lease was granted after the faulty replica of a partition had fallen behind.
fn is_unreplicated(facts: &Facts<'_>, incident: &Incident, acquisition: &Acquisition) -> bool {
    let key = &facts.log.keys[acquisition.key].name;
    matches!(incident.kind, Kind::Partition(Replica::Hangs | Replica::HasStopped))
        && (facts.deployment.shards() == 1 || shard_of(key, facts.deployment) == incident.shard)
        && acquisition.acquired_at().is_some_and(|at| {
            (millis(incident.from - REPLICA_LAG)..millis(incident.from)).contains(&at)
        })
}

/// A waiter must outlast an incident, and then be notified of its turn without polling.
fn delays_a_handoff(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    // An authentication failure ends a wait, since the caller has to fix it.
    if facts.deployment.is_simple() || matches!(incident.kind, Kind::RefusedLogins) {
        return None;
    }

    let waiter = spanning(facts, incident)
        .find(|acquisition| !acquisition.options.renews && !acquisition.options.wait.is_zero())?;
    let holder = spanning(facts, incident)
        .find(|acquisition| acquisition.options.renews && acquisition.key == waiter.key)?;

    let released = holder.end.filter(|end| end.loss.is_none())?.at;
    let acquired = waiter.acquired_at();
    let is_late = acquired
        .is_none_or(|acquired| acquired > released + millis(100) + facts.deployment.latency * 20);
    is_late.then(|| format!("released at {released:?}, and granted at {acquired:?}"))
}

/// How many of these events a client has during an incident and its quiet period.
fn count(events: &[ClientEvent], client: u32, incident: &Incident) -> u32 {
    let during = events.iter().filter(|event| window(incident).contains(&event.at));
    during.map(|event| u32::from(event.client == client)).sum()
}

/// How many connections a healthy process has: two to each primary, and one to each Sentinel.
fn connections(facts: &Facts<'_>) -> u32 {
    facts.deployment.shards() * 2 + if facts.deployment.setup == Setup::Sentinels { 3 } else { 0 }
}

/// A holder must not reconnect more often than the incident requires. The limits are empirical.
fn exceeds_handshakes(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let baseline = connections(facts);
    let needed = match incident.kind {
        // While the replica is gone, each heartbeat is followed by a search for a successor.
        Kind::ReplicaRestart if facts.deployment.setup == Setup::Address => {
            incident.lasts / 2_400 + 1
        }
        Kind::Stall
        | Kind::ReplicaRestart
        | Kind::Flush
        | Kind::LostScripts
        | Kind::FarNewcomer
        | Kind::StalledSentinel
        | Kind::SlowMigration => 0,
        Kind::OneSilentSentinel | Kind::SilentSentinels => 6,
        // Both connections are replaced, and again when the server gets its first replica.
        Kind::Restart
        | Kind::RestartInADeployment
        | Kind::LostHost
        | Kind::PowerCut
        | Kind::PlannedFailover
        | Kind::StaleSentinel
        | Kind::SlowAnnouncement
        | Kind::HungPrimary => 4,
        // Each connection needs a probe and a replacement.
        Kind::HungAndReplaced => 4,
        // One probe, and a monitor connection after 0, 3 and 9 s. A paused sweep needs its own.
        Kind::PausedWrites => 8,
        Kind::PausedAndReplaced | Kind::PausedAndMoved => 14,
        // In a Cluster, discovery may also connect to each node.
        Kind::Reset | Kind::ResetWithoutSentinels => baseline * 2,
        Kind::ResetWhileSlow | Kind::StallWhileSlow => baseline,
        Kind::LostMajority | Kind::DeadAndBusy => baseline + 2,
        Kind::DeadConnections | Kind::DeadAfterAStall | Kind::Partition(_) => baseline * 3,
        Kind::AbsentAtARestart | Kind::AbsentAtAFailover | Kind::RestartWithoutSentinels => {
            baseline * 3 + 4
        }
        Kind::DeadWithoutProbes => baseline * 3 + 8,
        // A connection attempt is abandoned after `connection_timeout`.
        Kind::ResetInAStall => baseline * 3 / 2 + incident.lasts / 4_000,
        // The backoff grows to at least 50 ms, and is longer for a subscription.
        Kind::Quota | Kind::RefusedLogins => baseline * 2 + incident.pause / 40,
    };

    // A sweep may need a connection of the pool, and a probe if an earlier incident has muted that.
    let allowed = needed + facts.deployment.shards() + 1;

    // Such a sweep can need one more: the pool may have a second muted connection, a stall can
    // repeat the probe, and a flush can also replace a lane.
    HOLDERS.into_iter().find_map(|client| {
        let extra = sweeps_on_a_muted_connection(facts, client, incident);
        let failed_sweeps =
            interrupted_sweeps(facts, client, incident) * failed_sweep_handshakes(incident.kind);
        let allowed = allowed + u32::from(extra) + failed_sweeps;
        let made = count(&facts.observed.dials, client, incident);
        (made > allowed).then(|| format!("{made} of one process, which needs {allowed}"))
    })
}

/// Whether this is the shard of an incident. Observations count shards from 0, and plans from 1.
const fn is_shard_of(incident: &Incident, shard: usize) -> bool {
    shard + 1 == incident.shard as usize
}

/// When a fault begins to affect a client's connections. A flush does so only once a heartbeat has
/// revealed it.
fn onset(facts: &Facts<'_>, client: u32, incident: &Incident) -> Time {
    let from = millis(incident.from);
    let revealing = facts.heartbeats_of(client).find(|beat| {
        incident.kind == Kind::Flush && beat.at >= from && is_shard_of(incident, beat.shard)
    });
    revealing.map_or(from, |beat| beat.at)
}

/// On how many servers a client's sweep was waiting for a pooled connection at the fault's onset.
fn interrupted_sweeps(facts: &Facts<'_>, client: u32, incident: &Incident) -> u32 {
    let from = onset(facts, client, incident);
    let is_waiting = |start: &&SweepCommand| {
        let has_scanned = facts.observed.sweeps.iter().any(|scan| {
            scan.client == client
                && scan.server == start.server
                && (start.at..from).contains(&scan.at)
        });
        start.client == client && start.at < from && from < start.at + SILENCE_LIMIT && !has_scanned
    };

    let hits_one_shard = matches!(incident.kind, Kind::Flush | Kind::Stall | Kind::Restart);
    let is_hit = |start: &&SweepCommand| !hits_one_shard || is_shard_of(incident, start.shard);

    let waiting = facts.observed.sweep_starts.iter().filter(is_hit).filter(is_waiting);
    let servers: BTreeSet<_> = waiting.map(|start| start.server).collect();
    u32::try_from(servers.len()).unwrap_or_default()
}

/// The handshakes of a sweep that an incident of this kind interrupts.
const fn failed_sweep_handshakes(kind: Kind) -> u32 {
    match kind {
        // The primary keeps accepting connections, so the sweep does not fail.
        Kind::Reset
        | Kind::DeadConnections
        | Kind::ReplicaRestart
        | Kind::LostScripts
        | Kind::FarNewcomer
        | Kind::SlowMigration
        | Kind::StalledSentinel
        | Kind::OneSilentSentinel => 0,
        // The new connection belongs to the epoch that has ended, so the pool tries again.
        Kind::Flush => 1,
        // A stalled server is not probed. The pool's first attempt hangs until its timeout, and
        // another one gets the error.
        Kind::Stall => 1 + 1,
        // A probe each second until the silence limit, the pool's attempts after 0, 0.4, 1.2, 2.8
        // and 4.8 s, and one to get their error.
        _ => 4 + 5 + 1,
    }
}

/// Whether a client's first sweep since its connections were muted falls into this incident.
fn sweeps_on_a_muted_connection(facts: &Facts<'_>, client: u32, incident: &Incident) -> bool {
    facts.observed.mutes.iter().filter(|mute| mute.client == client).any(|mute| {
        let next_sweep =
            facts.observed.sweeps.iter().find(|sweep| sweep.client == client && sweep.at > mute.at);
        next_sweep.is_some_and(|sweep| window(incident).contains(&sweep.at))
    })
}

/// Connections to the surviving Cluster node must stay open, since it needs its CPU for elections.
fn drops_healthy_connections(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let down = millis(incident.from + 1_000)..millis(incident.from + incident.lasts);
    let closed = facts.observed.disconnects.iter().filter(|event| down.contains(&event.at)).count();

    // Each process may close the connection of a sweep.
    (incident.kind == Kind::LostMajority && closed > 3).then(|| format!("{closed} connections"))
}

/// Until the silence limit has passed, only a sweep may connect to a busy server.
fn probes_a_busy_server(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let silence = millis(incident.from)..millis(incident.from + 3_500);
    let dials = facts.observed.dials.iter().filter(|event| silence.contains(&event.at)).count();
    (incident.kind == Kind::DeadAndBusy && dials > 3).then(|| format!("{dials} handshakes"))
}

/// A holder must reconnect even if its server is slow or its Sentinels are unreachable.
fn fails_to_reconnect(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let broken = match incident.kind {
        Kind::ResetWhileSlow => incident.from + 1_000,
        Kind::RestartWithoutSentinels => incident.from + 4_000,
        _ => return None,
    };

    let fault = millis(broken)..millis(incident.from + incident.lasts);
    let is_back = facts.heartbeats().any(|beat| beat.client == 2 && fault.contains(&beat.at));
    (!is_back).then(|| format!("no heartbeat in {fault:?}"))
}

/// A holder must not knock more often than the failure detector's interval allows.
fn exceeds_knocks(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    // Each silent connection knocks once per second, and so does discovery.
    let allowed = (connections(facts) + 1) * (incident.pause.max(incident.lasts) / 1_000 + 3);
    let made =
        HOLDERS.into_iter().map(|client| count(&facts.observed.knocks, client, incident)).max()?;
    (made > allowed).then(|| format!("{made} of one process, which needs {allowed}"))
}

/// The extra connections must be closed by the end of the quiet period.
fn leaks_connections(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let mut samples = facts.observed.connections.iter();
    let &ConnectionCount { at, open } =
        samples.rfind(|sample| sample.at < millis(incident.until))?;

    // A sweep and its probe may be running. Cluster discovery keeps its connections for 10 s.
    let for_discovery = if facts.deployment.setup == Setup::Cluster { 3 } else { 0 };
    let spare = facts.deployment.shards() + 1 + for_discovery;
    (open > (connections(facts) + spare) as usize).then(|| format!("{open} are open at {at:?}"))
}

//! Checks that an [`Incident`] stays within its limits on downtime, lost leases and connections.

use std::time::Duration;

use leasehold::Loss;

use super::connections::{exceeds_handshakes, exceeds_knocks, leaks_connections};
use crate::{
    client_log::{Acquisition, millis},
    incident::{Incident, Kind, LockAttempt, REPLICA_LAG, Replica, shard_of},
    oracle::{
        facts::Facts,
        safety::{
            absence::CONTACT_LOSS_LIMIT,
            guards::{expires_after_a_partition, renewal_time_after_a_partition},
            manifests::MAX_PREPUBLISHED_TTL,
        },
    },
};

/// A rule's name, and a check that returns the evidence of a violation.
type Rule = (&'static str, fn(&Facts<'_>, &Incident) -> Option<String>);

const RULES: &[Rule] = &[
    ("an incident has paused the locks for too long", exceeds_downtime),
    ("an incident has held a try beyond its timeout", exceeds_op_timeout),
    ("an incident has cost a lease", loses_a_lease),
    ("an incident has delayed a later handoff", delays_a_handoff),
    ("an incident has cost too many handshakes", exceeds_handshakes),
    ("a holder has not come back to its server", fails_to_reconnect),
    ("an incident has cost too many knocks", exceeds_knocks),
    ("an incident has left connections behind", leaks_connections),
];

/// The tolerance on the pause that the manual states, for the round trips of recovery. It must stay
/// under the second after which the workload makes its single attempts.
const PAUSE_TOLERANCE: Duration = Duration::from_millis(900);

/// The longest pause between two retries of a release.
const MAX_RELEASE_BACKOFF: Duration = Duration::from_secs(2);

/// A process learns within two heartbeats that the replicas of every shard have its entry.
const ENTRY_REPLICATION: Duration = Duration::from_millis(6_500);

/// The default `op_timeout`, on the slowest clock.
const OP_TIMEOUT: Duration = Duration::from_millis(1_020);

/// Describes the first violation in these incidents.
pub(super) fn finding(facts: &Facts<'_>, incidents: &[Incident]) -> Option<String> {
    incidents.iter().find_map(|incident| {
        RULES.iter().find_map(|(rule, evidence)| {
            Some(format!("{rule}: {}, in {incident:?}", evidence(facts, incident)?))
        })
    })
}

/// How long an incident with this pause may delay calls for a key.
fn allowed_delay(facts: &Facts<'_>, incident: &Incident, pause: u32, key: &str) -> Duration {
    let pause = if incident.affects(key, facts.deployment) { pause } else { 0 };
    millis(pause) + PAUSE_TOLERANCE
}

/// The non-blocking attempts that returned during an incident.
fn attempts<'a>(
    facts: &'a Facts<'_>,
    incident: &'a Incident,
) -> impl Iterator<Item = &'a LockAttempt> {
    facts.log.attempts.iter().filter(|attempt| incident.window().contains(&attempt.responded_at))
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
        // The continuous attempts reuse their keys, whose last release may await its next retry.
        let is_reused = attempt.key.starts_with("probe");
        let backoff = if is_reused { MAX_RELEASE_BACKOFF } else { Duration::ZERO };
        let delay = allowed_delay(facts, incident, incident.pause, &attempt.key);
        attempt.requested_at > millis(incident.from) + delay + backoff
    };
    let last = attempts(facts, incident)
        .filter(is_due)
        .filter(|attempt| attempt.failure.is_some())
        .last()?;
    Some(format!("{last:?}"))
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
        // A loss is no cost, so the tolerance is only that of the round trips.
        let is_affected = incident.affects(key, facts.deployment);
        let pause = if is_affected { incident.renewal_pause(facts.deployment) } else { 0 };
        let renewal_pause = millis(pause) + facts.deployment.latency * 40;

        let ttl = acquisition.options.ttl;
        let is_absent_too_long = expires_after_a_partition(facts, acquisition.request)
            && millis(incident.lasts) + renewal_time_after_a_partition(ttl) > ttl * 3 / 5;

        let is_excused = renewal_pause > ttl * 3 / 5
            || (loss == Loss::Unconfirmed && may_be_unreplicated && may_lose_contact)
            || (incident.kind == Kind::AbsentAtAFailover && is_absent_too_long);
        (incident.window().contains(&lost) && !is_excused)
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

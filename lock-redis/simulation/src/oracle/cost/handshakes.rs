//! Checks that a stall or a rejected password causes few handshakes.

use std::{ops::Range, time::Duration};

use leasehold_testkit::harness::Run;

use crate::{
    client_log::{Lifetime, Process, Time},
    oracle::facts::Facts,
    setup::Setup,
};

/// How long a process takes to connect, and a server to catch up after a stall.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// The connections that a process may make at any time, for a sweep or a listing.
const POOL_ALLOWANCE: usize = 2;

/// Describes a process that has made too many handshakes.
pub(super) fn too_many(facts: &Facts<'_>, run: &Run) -> Option<String> {
    during_stall(facts, run).or_else(|| while_rejected(facts, run))
}

/// Checks a run in which a standalone server only rejects authentication and closes connections.
fn while_rejected(facts: &Facts<'_>, run: &Run) -> Option<String> {
    let [rejection, disconnect] = &run.faults[..] else { return None };
    if facts.deployment.setup != Setup::One
        || !rejection.words.starts_with("refuse logins")
        || !disconnect.words.starts_with("disconnect")
    {
        return None;
    }
    let during =
        Time::from_nanos(rejection.from_ns) + SETTLE_TIME..Time::from_nanos(rejection.to_ns);

    let allowed = POOL_ALLOWANCE + for_rejections(facts, during.end.checked_sub(during.start)?);

    facts.log.processes.iter().find_map(|lifetime| {
        let client = lifetime.process.client;
        let made = count_handshakes(facts, client, &during);
        (made > allowed).then(|| {
            format!(
                "a rejection has cost handshakes: {made} of client {client}, which needs {allowed}"
            )
        })
    })
}

/// Checks a run whose only fault is a stall.
fn during_stall(facts: &Facts<'_>, run: &Run) -> Option<String> {
    let [stall] = &run.faults[..] else { return None };
    if !stall.words.starts_with("freeze server") {
        return None;
    }
    let during = Time::from_nanos(stall.from_ns)..Time::from_nanos(stall.to_ns) + SETTLE_TIME;

    // A stall can cause a failover to a primary that lacks its minimum of replicas. Processes
    // reconnect after each rejection.
    let time = during.end - during.start;
    let is_rejected = facts.observed.write_rejections.overlaps(during.start, during.end);
    let for_rejections = if is_rejected { for_rejections(facts, time) } else { 0 };

    facts.log.processes.iter().find_map(|&Lifetime { process, started, ended }| {
        let client = process.client;
        let allowed = allowance(facts, time)
            + for_rejections
            + for_first_subscriptions(facts, process, &during);
        let was_connected = started + SETTLE_TIME <= during.start;
        let made = count_handshakes(facts, client, &(during.start..during.end.min(ended)));

        (was_connected && made > allowed).then(|| {
            format!("a stall has cost handshakes: {made} of client {client}, which needs {allowed}")
        })
    })
}

fn count_handshakes(facts: &Facts<'_>, client: u32, during: &Range<Time>) -> usize {
    facts
        .observed
        .dials
        .iter()
        .filter(|event| event.client == client && during.contains(&event.at))
        .count()
}

/// How many handshakes a process may need in a stall of this duration.
fn allowance(facts: &Facts<'_>, time: Duration) -> usize {
    let deployment = facts.deployment;
    let primaries = if matches!(deployment.setup, Setup::Cluster | Setup::Quorum) { 3 } else { 1 };

    // The lanes and the subscription reconnect after a failover, and again when the new primary
    // gets its first replica.
    let for_failover =
        if facts.observed.has_failed_over() { 2 * (deployment.lanes + 1) } else { 0 };

    // While a Cluster is down, discovery reconnects to each node every 10 s.
    let nodes = primaries * (1 + deployment.replicas as usize);
    let reconnects = usize::try_from(time.as_secs().div_ceil(10)).unwrap_or_default();
    let for_discovery = if deployment.setup == Setup::Cluster { nodes * reconnects } else { 0 };

    POOL_ALLOWANCE + for_failover + for_discovery
}

/// How many handshakes a process may need while a server rejects it for this duration. With
/// jitter, the lanes and the subscription each back off for at least half a second.
fn for_rejections(facts: &Facts<'_>, time: Duration) -> usize {
    let seconds = usize::try_from(time.as_secs()).unwrap_or_default() + 1;
    (facts.deployment.lanes + 1) * seconds * 2
}

/// The extra handshakes of a process that subscribes during the stall, and retries every 4 s. It
/// subscribes with its first lock, and with plain keys also when it waits.
fn for_first_subscriptions(facts: &Facts<'_>, process: Process, during: &Range<Time>) -> usize {
    if facts.has_locked(process, during.start) && !facts.deployment.plain_keys {
        return 0;
    }
    usize::try_from((during.end - during.start).as_secs() / 4).unwrap_or_default()
}

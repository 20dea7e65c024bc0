//! Bounds the handshakes, knocks and open connections of a process during one routine fault.
//!
//! Each bound is a multiple of the connections of a healthy process. The rates come from
//! "Connections" in `docs/internals/protocol.md`.

use std::{ops::Range, time::Duration};

use leasehold_testkit::harness::Run;

use crate::{
    client_log::{Time, millis},
    incident::{Incident, Kind},
    oracle::{facts::Facts, observations::ClientEvent},
    setup::Setup,
};

/// The handshakes or knocks for each connection that an outage of any length may cost. Probing and
/// replacing a connection takes a few, and the rest is a tolerance for discovery and sweeps.
const ATTEMPTS_PER_OUTAGE: u32 = 12;
/// A connection to a server that is silent or down is dialled or probed once per second.
const HANDSHAKES_PER_SECOND: u32 = 1;
/// A connection to a server that rejects it backs off for 50 to 100 ms, or longer.
const REJECTED_HANDSHAKES_PER_SECOND: u32 = 20;
/// A silent connection knocks once per second. As many again are left for primary discovery.
const KNOCKS_PER_SECOND: u32 = 2;
/// Beside its two connections to each primary, a process may keep four for listings and sweeps.
const OPEN_PER_CONNECTION: u32 = 3;

/// How long after a stall its handshakes are still counted.
const STALL_AFTERMATH: Duration = Duration::from_secs(4);

/// How many of these events a client has in this period.
pub(super) fn count(events: &[ClientEvent], client: u32, during: &Range<Time>) -> u32 {
    let events = events.iter().filter(|event| during.contains(&event.at));
    events.map(|event| u32::from(event.client == client)).sum()
}

/// How many connections a client had open at the last whole second up to this time.
pub(super) fn open_connections(facts: &Facts<'_>, client: u32, at: Time) -> u32 {
    let mut samples = facts.observed.connections.iter();
    let sample = samples.rfind(|sample| sample.client == client && sample.at <= at);
    sample.map_or(0, |sample| saturate(sample.open))
}

fn saturate(number: impl TryInto<u32>) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}

/// The lanes and the subscription to each primary, and a connection to each Sentinel.
fn healthy_connections(facts: &Facts<'_>) -> u32 {
    let to_sentinels = if facts.deployment.setup == Setup::Sentinels { 3 } else { 0 };
    facts.deployment.shards() * (saturate(facts.deployment.lanes) + 1) + to_sentinels
}

/// Describes a client with more of these `events` than an outage allows at this rate.
fn exceeds_rate(
    facts: &Facts<'_>,
    events: &[ClientEvent],
    during: &Range<Time>,
    outage: Duration,
    per_second: u32,
) -> Option<String> {
    let for_outage = saturate((outage * per_second).as_secs());
    let allowed = healthy_connections(facts) * (ATTEMPTS_PER_OUTAGE + for_outage);

    (1..=facts.deployment.clients).find_map(|client| {
        let made = count(events, client, during);
        (made > allowed).then(|| format!("{made} of client {client}, which may make {allowed}"))
    })
}

fn outage(incident: &Incident) -> Duration {
    millis(incident.pause.max(incident.lasts))
}

const fn handshake_rate(is_rejected: bool) -> u32 {
    if is_rejected { REJECTED_HANDSHAKES_PER_SECOND } else { HANDSHAKES_PER_SECOND }
}

/// An incident must not cause a storm of handshakes.
pub(super) fn exceeds_handshakes(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let rate = handshake_rate(matches!(incident.kind, Kind::Quota | Kind::RefusedLogins));
    exceeds_rate(facts, &facts.observed.dials, &incident.window(), outage(incident), rate)
}

/// The same bound applies to any run whose only fault is a stall, whatever its workload.
pub(super) fn storms_a_stalled_server(facts: &Facts<'_>, run: &Run) -> Option<String> {
    let [stall] = &run.faults[..] else { return None };
    if !stall.words.starts_with("freeze server") {
        return None;
    }
    let during = Time::from_nanos(stall.from_ns)..Time::from_nanos(stall.to_ns) + STALL_AFTERMATH;

    // A stall can cause a failover to a primary that lacks its minimum of replicas.
    let rate = handshake_rate(facts.observed.write_rejections.overlaps(during.start, during.end));
    let outage = during.end.saturating_sub(during.start);
    let evidence = exceeds_rate(facts, &facts.observed.dials, &during, outage, rate)?;
    Some(format!("a stall has cost too many handshakes: {evidence}"))
}

/// An incident must not cause a storm of knocks.
pub(super) fn exceeds_knocks(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let during = incident.window();
    exceeds_rate(facts, &facts.observed.knocks, &during, outage(incident), KNOCKS_PER_SECOND)
}

/// An incident's extra connections must be closed by the end of its quiet period.
pub(super) fn leaks_connections(facts: &Facts<'_>, incident: &Incident) -> Option<String> {
    let open = open_connections(facts, 1, incident.window().end);
    let allowed = healthy_connections(facts) * OPEN_PER_CONNECTION;
    (open > allowed).then(|| format!("{open} of client 1, which may have {allowed}"))
}

//! The rules by which a stall, or a rejected password, costs the servers few handshakes.

use std::{ops::Range, time::Duration};

use leasehold_testkit::harness::Run;

use super::assumption::Facts;
use crate::{
    book::{Process, Time},
    setup::Setup,
};

/// How long a process takes to make its connections, and a server to catch up after a stall.
const SETTLING: Duration = Duration::from_secs(4);

/// The connections that a process may make at any time, for a sweep or a listing.
const FOR_THE_POOL: usize = 2;

/// Describes a process that has made too many handshakes.
pub(super) fn too_many(facts: &Facts<'_>, run: &Run) -> Option<String> {
    in_a_stall(facts, run).or_else(|| while_rejected(facts, run))
}

/// Checks a run in which a standalone server only rejects authentication and closes connections.
fn while_rejected(facts: &Facts<'_>, run: &Run) -> Option<String> {
    let [rejection, disconnect] = &run.faults[..] else { return None };
    if facts.site.setup != Setup::One
        || !rejection.words.starts_with("refuse logins")
        || !disconnect.words.starts_with("disconnect")
    {
        return None;
    }
    let during = Time::from_nanos(rejection.from_ns) + SETTLING..Time::from_nanos(rejection.to_ns);

    // With jitter, the lanes and the subscription each back off for at least half a second.
    let seconds = usize::try_from(during.end.checked_sub(during.start)?.as_secs()).ok()? + 1;
    let allowed = FOR_THE_POOL + (facts.site.lanes + 1) * seconds * 2;

    facts.pages.processes.iter().find_map(|&((client, _), ..)| {
        let is_its = |(at, by): &&(Time, u32)| *by == client && during.contains(at);
        let made = facts.seen.dials.iter().filter(is_its).count();
        (made > allowed).then(|| {
            format!(
                "a rejection has cost handshakes: {made} of client {client}, which needs {allowed}"
            )
        })
    })
}

/// Checks a run whose only fault is a stall.
fn in_a_stall(facts: &Facts<'_>, run: &Run) -> Option<String> {
    let [stall] = &run.faults[..] else { return None };
    if !stall.words.starts_with("freeze server") {
        return None;
    }
    let during = Time::from_nanos(stall.from_ns)..Time::from_nanos(stall.to_ns) + SETTLING;

    facts.pages.processes.iter().find_map(|&(process @ (client, _), started, ended)| {
        let allowed = allowance(facts, during.end - during.start)
            + for_first_subscriptions(facts, process, &during);
        let was_connected = started + SETTLING <= during.start;
        let is_its = |(at, by): &&(Time, u32)| *by == client && during.contains(at) && *at < ended;
        let made = facts.seen.dials.iter().filter(is_its).count();

        (was_connected && made > allowed).then(|| {
            format!("a stall has cost handshakes: {made} of client {client}, which needs {allowed}")
        })
    })
}

/// How many handshakes a process may need in this time.
fn allowance(facts: &Facts<'_>, time: Duration) -> usize {
    let site = facts.site;
    let primaries = if matches!(site.setup, Setup::Cluster | Setup::Quorum) { 3 } else { 1 };

    // The lanes and the subscription follow a failover. They are made again when the successor
    // gets its first replica.
    let for_a_successor = if facts.seen.has_failed_over() { 2 * (site.lanes + 1) } else { 0 };
    // While a Cluster is down, each of its nodes is asked, on a new connection every 10 s.
    let nodes = primaries * (1 + site.replicas as usize);
    let renewals = usize::try_from(time.as_secs().div_ceil(10)).unwrap_or_default();
    let for_searches = if site.setup == Setup::Cluster { nodes * renewals } else { 0 };

    FOR_THE_POOL + for_a_successor + for_searches
}

/// A process subscribes with its first lock, and on plain keys also when it waits. As the manual
/// says, a connection that is begun in a stall is dialled again every 4 s.
fn for_first_subscriptions(facts: &Facts<'_>, process: Process, during: &Range<Time>) -> usize {
    if facts.has_locked(process, during.start) && !facts.site.plain_keys {
        return 0;
    }
    usize::try_from((during.end - during.start).as_secs() / 4).unwrap_or_default()
}

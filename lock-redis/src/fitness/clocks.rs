//! Checks that the servers' wall clocks agree, with this machine's and with each other.
//!
//! A lease expires by its server's clock. If the lease moves to a server whose clock is ahead, in a
//! failover or a slot migration, it ends early.

use std::time::Duration;

use super::{
    facts::{ClockOffset, Facts},
    finding::{Check, Finding, Severity, finding},
};

/// The clock skew from which the preflight adds a note.
const CLOCK_SKEW_NOTE: Duration = Duration::from_secs(1);
/// The clock skew from which the preflight warns. A synchronized clock is never that far off.
const CLOCK_SKEW_WARNING: Duration = Duration::from_secs(60);
/// The clock skew between Cluster nodes from which the preflight warns.
const MAX_CLUSTER_SKEW: Duration = Duration::from_millis(100);

const SYNC_CLOCKS: &str = "synchronize the clocks of all servers with NTP, gradually or while no lock is held, because a forward jump expires leases early";

/// Reports a server whose clock differs from this machine's.
pub(super) fn server_clock(facts: &Facts) -> Option<Finding> {
    let (skew, direction) = match facts.clock? {
        ClockOffset::Ahead(skew) => (skew, "ahead of"),
        ClockOffset::Behind(skew) => (skew, "behind"),
    };
    if skew < CLOCK_SKEW_NOTE {
        return None;
    }

    let severity = if skew >= CLOCK_SKEW_WARNING { Severity::Warn } else { Severity::Note };
    Some(finding(
        Check::Clock,
        severity,
        format!(
            "the server's clock is {skew:?} {direction} this machine's: after a failover to a server with a different time, leases can expire early and fencing tokens can jump"
        ),
        SYNC_CLOCKS,
    ))
}

/// Warns if the primaries of a Cluster, whose clocks have these offsets, disagree about the time.
pub(crate) fn cluster_clocks(
    offsets: impl Iterator<Item = ClockOffset> + Clone,
) -> Option<Finding> {
    let seconds_ahead = offsets.map(|offset| match offset {
        ClockOffset::Ahead(skew) => skew.as_secs_f64(),
        ClockOffset::Behind(skew) => -skew.as_secs_f64(),
    });
    let latest = seconds_ahead.clone().reduce(f64::max)?;
    let earliest = seconds_ahead.reduce(f64::min)?;
    let spread = latest - earliest;
    if spread < MAX_CLUSTER_SKEW.as_secs_f64() {
        return None;
    }

    let reason = format!(
        "the clocks of the Cluster's primaries differ by {spread:.1} s: a lease whose slot moves can end early by that much, so two processes can hold one key"
    );
    let remedy = format!("{SYNC_CLOCKS}. Move no slot until then");
    Some(finding(Check::Clock, Severity::Warn, reason, remedy))
}

#[cfg(test)]
mod tests {
    use super::{
        ClockOffset::{Ahead, Behind},
        *,
    };
    use crate::fitness::checks::all_findings;

    #[test]
    fn clock_finding_severity_grows_with_the_skew() {
        let check = |offset| all_findings(&Facts { clock: Some(offset), ..Facts::safe_server() });

        assert_eq!(check(Ahead(Duration::from_millis(900))), []);
        assert_eq!(check(Behind(Duration::from_secs(2))), [(Check::Clock, Severity::Note)]);
        assert_eq!(check(Ahead(Duration::from_secs(90))), [(Check::Clock, Severity::Warn)]);
    }

    #[test]
    fn cluster_clocks_are_compared_with_each_other() {
        let ahead = Ahead(Duration::from_secs(20));
        let behind = Behind(Duration::from_secs(20));

        assert_eq!(cluster_clocks([ahead, ahead].into_iter()), None);
        assert!(cluster_clocks([ahead, behind].into_iter()).unwrap().reason.contains("by 40.0 s"));
    }
}

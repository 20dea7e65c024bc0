//! Checks the settings for replication and failover.
//!
//! The main risk is an old primary that is partitioned, and keeps granting locks beside its
//! promoted replica. `min-replicas-to-write` prevents that: the server then rejects writes unless
//! that many replicas have responded within `min-replicas-max-lag`.

use std::time::Duration;

use super::{
    facts::Facts,
    finding::{Check, Finding, Severity, finding},
};

/// The longest failover timeout that a renewed lease of the default TTL survives. That lease has at
/// least 20 s left. The failover takes up to 1.5 times the timeout, and the quarantine follows.
const MAX_FAILOVER_TIMEOUT: Duration = Duration::from_secs(8);

/// How long the quarantine after a failover may take.
const QUARANTINE_ALLOWANCE: Duration = Duration::from_secs(8);

/// A replica acknowledges once per second, and is sometimes slightly late.
const SHORTEST_SAFE_MAX_LAG: Duration = Duration::from_secs(2);

const MIN_REPLICAS_COST: &str =
    "Every client's writes then fail while too few replicas are connected";

/// Checks that a partitioned primary stops accepting writes, and that its successor can still
/// accept them. In a Cluster, checks only that there is a successor.
pub(super) fn write_protection(facts: &Facts) -> Option<Finding> {
    // A primary that is partitioned from its Cluster rejects writes without any setting.
    if facts.is_cluster_node {
        return cluster_primary_without_replica(facts);
    }
    if !facts.is_primary_with_replicas() {
        return None;
    }

    let is_protected = facts.has_min_replicas && facts.min_replicas_covers_scripts;
    if !is_protected {
        return Some(unprotected_primary(facts));
    }
    (facts.connected_replicas == 1).then(|| {
        let reason = "`min-replicas-to-write` with one replica: after a failover, the new primary rejects every write until it has a replica itself, and all leases are lost";
        finding(Check::Replicas, Severity::Warn, reason, "add a second replica")
    })
}

fn cluster_primary_without_replica(facts: &Facts) -> Option<Finding> {
    let is_primary = facts.replica_mode.is_none();
    (is_primary && facts.connected_replicas == 0).then(|| {
        let reason = "this Cluster primary has no replica: if it fails, its keys can't be locked until it is back";
        let remedy = "add a new, empty node as its replica (`CLUSTER REPLICATE`)";
        finding(Check::Replicas, Severity::Note, reason, remedy)
    })
}

/// The finding for a primary whose scripts can write without any replica.
fn unprotected_primary(facts: &Facts) -> Finding {
    let count = facts.connected_replicas;
    let cause = if facts.has_min_replicas {
        ", and a server that lets scripts write without them"
    } else {
        " and no `min-replicas-to-write`"
    };
    // If the Sentinels must confirm the primary, locks are safe, and only fenced values are not.
    let (severity, activity) = if facts.sentinel_confirms {
        (Severity::Note, "accepting the writes of `FencedRedis`")
    } else {
        (
            Severity::Warn,
            "granting locks beside the promoted replica, so two processes can hold one key",
        )
    };
    let reason = format!("{count} replica(s){cause}: a partitioned primary keeps {activity}");

    let upgrade =
        if facts.min_replicas_covers_scripts { "" } else { "upgrade to Redis 6.2.7 or later, " };
    let add_replica = if count == 1 { "add a second replica, then " } else { "" };
    let minimum = safe_minimum(count);
    let remedy = format!(
        "{upgrade}{add_replica}set `min-replicas-to-write {minimum}` and `min-replicas-max-lag 3` on all servers. {MIN_REPLICAS_COST}"
    );
    finding(Check::Replicas, severity, reason, remedy)
}

/// The lowest `min-replicas-to-write` that an old and a new primary can't both meet. After a
/// failover, one replica is the primary, and needs the minimum for itself. The replicas that are
/// left must be too few for the old primary.
const fn safe_minimum(replicas: u32) -> u32 {
    replicas.div_ceil(2)
}

/// Warns of a `min-replicas-to-write` that an old primary could still meet.
pub(super) fn low_minimum(facts: &Facts) -> Option<Finding> {
    let is_safe_anyway = facts.is_cluster_node || facts.sentinel_confirms;
    if !facts.has_min_replicas || is_safe_anyway {
        return None;
    }

    let minimum = facts.min_replicas_to_write?;
    let count = facts.connected_replicas;
    let safe = safe_minimum(count);
    (minimum < safe).then(|| {
        let reason = format!(
            "`min-replicas-to-write` is {minimum} with {count} replicas: a primary that is partitioned together with {minimum} of them keeps granting locks beside the promoted one, so two processes can hold one key"
        );
        let remedy = format!("set `min-replicas-to-write {safe}` on all servers. {MIN_REPLICAS_COST}");
        finding(Check::Replicas, Severity::Warn, reason, remedy)
    })
}

/// Warns if the Sentinels could promote only a replica that is disconnected.
pub(super) fn lost_replicas(facts: &Facts) -> Option<Finding> {
    (facts.listed_replicas > 0 && facts.connected_replicas == 0).then(|| {
        finding(
            Check::Replicas,
            Severity::Warn,
            "the Sentinels list replicas, of which none is connected: they may promote one that lacks the current locks, so two processes can hold one key if its holder is partitioned and no other process reconnects",
            "reconnect the replicas. Only if they were removed permanently, run `SENTINEL RESET <name>` on one Sentinel at a time, 30 s apart, while the primary is healthy",
        )
    })
}

/// Warns of a `min-replicas-max-lag` that a healthy replica can exceed.
pub(super) fn short_max_lag(facts: &Facts) -> Option<Finding> {
    let max_lag = facts.min_replicas_max_lag?;
    (facts.has_min_replicas && max_lag < SHORTEST_SAFE_MAX_LAG).then(|| {
        finding(
            Check::Replicas,
            Severity::Warn,
            "`min-replicas-max-lag` is 1: a healthy replica sometimes exceeds that, and the server then rejects every write for a second",
            "set `min-replicas-max-lag 3` on all servers",
        )
    })
}

/// Warns of a failover that takes longer than a renewed lease of the default TTL lasts.
pub(super) fn slow_failover(facts: &Facts) -> Option<Finding> {
    let timeout = facts.failover_timeout?;
    if timeout <= MAX_FAILOVER_TIMEOUT || facts.connected_replicas == 0 {
        return None;
    }

    let (setting, lower_timeout) = if facts.is_cluster_node {
        (
            "cluster-node-timeout",
            "`CONFIG SET cluster-node-timeout 5000` on each node, and also set it in its configuration",
        )
    } else {
        (
            "down-after-milliseconds",
            "`SENTINEL SET <name> down-after-milliseconds 5000` on each Sentinel",
        )
    };
    // A renewed lease has at least two thirds of its TTL left, which must cover the outage.
    let outage = timeout * 3 / 2 + QUARANTINE_ALLOWANCE;
    let ttl_seconds = (outage * 3 / 2).as_secs();

    let reason = format!(
        "`{setting}` is {timeout:?}: when the primary dies, new locks wait for longer than that, and leases with the default TTL can be lost"
    );
    let remedy = format!(
        "use a TTL of at least {ttl_seconds} s, or run {lower_timeout}. With that timeout, any 5 s stall of the primary can cause a failover"
    );
    Some(finding(Check::Replicas, Severity::Warn, reason, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fitness::checks::all_findings;

    const WARNING: [(Check, Severity); 1] = [(Check::Replicas, Severity::Warn)];

    fn with_replicas(connected_replicas: u32) -> Facts {
        Facts { connected_replicas, ..Facts::safe_server() }
    }

    #[test]
    fn min_replicas_warns_if_scripts_ignore_it_or_lag_is_short() {
        let min_replicas_max_lag = Some(Duration::from_secs(3));
        let safe = Facts { has_min_replicas: true, min_replicas_max_lag, ..with_replicas(2) };
        assert_eq!(all_findings(&safe), []);

        let old_server = Facts { min_replicas_covers_scripts: false, ..safe.clone() };
        assert_eq!(all_findings(&old_server), WARNING);

        let short_lag = Facts { min_replicas_max_lag: Some(Duration::from_secs(1)), ..safe };
        assert_eq!(all_findings(&short_lag), WARNING);
    }

    #[test]
    fn min_replicas_requires_a_second_replica() {
        let without_minimum = write_protection(&with_replicas(1)).unwrap();
        assert!(without_minimum.remedy.starts_with("add a second replica, then"));

        let with_minimum = Facts { has_min_replicas: true, ..with_replicas(1) };
        assert_eq!(write_protection(&with_minimum).unwrap().severity, Severity::Warn);
    }

    #[test]
    fn min_replicas_warns_if_below_half_of_the_replicas() {
        for (replicas, minimum, is_safe) in
            [(2, 1, true), (3, 1, false), (3, 2, true), (5, 2, false)]
        {
            let facts = Facts {
                has_min_replicas: true,
                min_replicas_to_write: Some(minimum),
                ..with_replicas(replicas)
            };
            assert_eq!(all_findings(&facts).is_empty(), is_safe, "{minimum} of {replicas}");
        }
    }

    #[test]
    fn warns_if_no_replica_listed_by_sentinel_is_connected() {
        assert_eq!(all_findings(&Facts { listed_replicas: 2, ..with_replicas(0) }), WARNING);
        assert_eq!(lost_replicas(&Facts { listed_replicas: 2, ..with_replicas(1) }), None);
    }

    #[test]
    fn default_failover_timeouts_cause_a_warning() {
        let sentinel = |timeout| Facts { failover_timeout: Some(timeout), ..with_replicas(1) };
        let cluster = |timeout| Facts { is_cluster_node: true, ..sentinel(timeout) };

        let warning = slow_failover(&sentinel(Duration::from_secs(30))).unwrap();
        assert!(warning.reason.contains("`down-after-milliseconds` is 30s"));

        let warning = slow_failover(&cluster(Duration::from_secs(15))).unwrap();
        assert!(warning.remedy.contains("cluster-node-timeout 5000"));
        assert!(!warning.remedy.contains("CONFIG REWRITE"));

        assert_eq!(slow_failover(&cluster(Duration::from_secs(5))), None);
    }
}

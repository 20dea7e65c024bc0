//! What a health check reports.

use std::{fmt, time::Duration};

use serde::Deserialize;

/// The result of a successful [health check](crate::PostgresBackend::health).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The round-trip time of the check.
    pub round_trip: Duration,
    /// The time until the server grants locks of every TTL again after a failover. Usually zero.
    ///
    /// [`Locker::health`](leasehold::Locker::health) also explains it in words, with the remedy.
    pub quarantine: Duration,
    /// The longest TTL that the server grants despite the quarantine. This is zero until
    /// `failover_wait` has passed, and without a quarantine.
    pub granted_ttl: Duration,
    /// The last event that paused new locks. It is `None` if an operator has ended that pause.
    pub last_failover: Option<Failover>,
}

/// An event in which the server may have lost leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failover {
    /// What the server has noticed.
    pub cause: FailoverCause,
    /// The time since the event. A request is refused until this time has reached the request's
    /// TTL, or five minutes if the TTL is longer.
    pub elapsed: Duration,
}

/// Why the server may have lost leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FailoverCause {
    /// A standby was promoted, or the server was recovered to an earlier point in time.
    Promotion,
    /// A server that has had a standby started after a crash, or a standby started as a primary.
    /// The two look the same.
    Recovery,
    /// The data was copied, as by a dump, logical replication or `pg_upgrade`.
    Restore,
    /// The table of leases was missing, and the installation script has created it again.
    Repair,
}

impl fmt::Display for FailoverCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Promotion => "a standby was promoted, or a backup was recovered",
            Self::Recovery => "a standby was restarted as a primary, or its primary crashed",
            Self::Restore => "the database was restored or copied",
            Self::Repair => "the table of leases was missing",
        })
    }
}

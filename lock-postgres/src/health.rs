//! What a health check reports.

use std::{fmt, time::Duration};

use serde::Deserialize;

use crate::protocol::Response;

/// The result of a successful [health check](crate::PostgresBackend::health).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The round-trip time of the check.
    pub round_trip: Duration,
    /// The time until the server grants new locks again after a failover. Usually zero.
    ///
    /// This includes the longer wait of a request of this backend whose TTL exceeds
    /// `failover_wait`, once the server has refused it.
    pub quarantine: Duration,
    /// The last event that paused new locks. It is `None` if an operator has ended that pause, and
    /// on schema version 3.
    pub last_failover: Option<Failover>,
}

/// An event in which the server may have lost leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failover {
    /// What the server has noticed.
    pub cause: FailoverCause,
    /// The time since the event. A request is refused until this has reached its TTL.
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
            Self::Promotion => "a standby was promoted",
            Self::Recovery => "a standby was restarted as a primary, or its primary crashed",
            Self::Restore => "the database was restored or copied",
            Self::Repair => "the table of leases was missing",
        })
    }
}

/// The remaining quarantine and the last failover, if this is the response to a health check.
pub(crate) const fn read(response: &Response) -> Option<(Duration, Option<Failover>)> {
    match *response {
        Response::Quarantine(left) => Some((Duration::from_micros(left), None)),
        Response::Failover { quarantine, cause, elapsed } => {
            let failover = Failover { cause, elapsed: Duration::from_micros(elapsed) };
            Some((Duration::from_micros(quarantine), Some(failover)))
        }
        _ => None,
    }
}

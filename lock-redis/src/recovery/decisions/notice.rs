//! The side effects of a decision, which are deferred until the mutex is released.

use std::time::Duration;

use leasehold::{Error, Holder, LeaseId};

use crate::recovery::server::Grants;

#[derive(Debug)]
pub(crate) enum Notice {
    /// The connection is in the current epoch from now on.
    Entered,
    /// A heartbeat got its response. Callers that wait for the end of a quarantine check again.
    Responded(Grants),
    /// The next heartbeat is due immediately.
    HeartbeatIsDue,
    /// The holder of this lease must stop.
    Lost(LeaseId),
    /// This lease was reclaimed on this record although it has no holder, and must be released
    /// again.
    ReleaseOrphan(LeaseId, String),
    Log(Log),
}

/// An event for the log and the metrics.
#[derive(Debug)]
pub(crate) enum Log {
    /// A quarantine has begun, and lasts this long at most.
    Closed {
        left: Duration,
        awaited: Vec<Holder>,
    },
    StillClosed(Duration),
    Opened {
        reclaimed: usize,
        took: Duration,
    },
    /// The quarantine goes on only because of absent processes.
    Awaits {
        awaited: usize,
        sample: Vec<Holder>,
        left: Duration,
    },
    /// The server has rejected the reclaim of a lease on this record.
    NotReclaimed(String),
    /// A lease was reclaimed after the server had already granted locks without it.
    Missed,
    ReclaimedForAbsent {
        process: Holder,
        leases: usize,
    },
    NotReclaimedForAbsent {
        error: Error,
        is_persistent: bool,
    },
}

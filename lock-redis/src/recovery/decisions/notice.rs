//! The side effects of a decision, which are deferred until the mutex of the process is released.
//!
//! A decision adds [`Notice`]s to its `Context`, and `Session::with` carries them out afterwards.

use std::time::Duration;

use leasehold::{Error, Holder, LeaseId};

use crate::recovery::server::QuarantineState;

#[derive(Debug)]
pub(crate) enum Notice {
    /// The round's connection belongs to the server's current epoch from now on.
    ConnectionJoinedEpoch,
    /// A heartbeat has shown this state. Callers that wait for the quarantine to end check again.
    QuarantineChecked(QuarantineState),
    /// The next heartbeat is due immediately.
    HeartbeatIsDue,
    /// The holder of this lease must stop.
    LeaseLost(LeaseId),
    /// A reclaim may have stored this lease again after its release, so it must be released again.
    /// `record` is the lock's Redis key.
    ReleaseOrphan { id: LeaseId, record: String },
    /// An event must be logged.
    Log(Log),
}

/// An event for the log and the metrics, which `log.rs` writes. `left` is how much longer the
/// quarantine lasts at most, and `awaited_sample` names some of the processes that it waits for.
#[derive(Debug)]
pub(crate) enum Log {
    /// This process has found the server in quarantine.
    QuarantineBegan { left: Duration, awaited_sample: Vec<Holder> },
    /// A later heartbeat has found the server still in quarantine.
    QuarantineContinues { left: Duration },
    /// The quarantine continues only because of absent processes.
    QuarantineProlonged { left: Duration, awaited_count: usize, awaited_sample: Vec<Holder> },
    /// The server grants locks again. This process has reclaimed `reclaimed` leases meanwhile.
    QuarantineEnded { reclaimed: usize, took: Duration },
    /// The server has rejected the reclaim of a lease on the lock with this Redis key.
    ReclaimRejected { record: String },
    /// A lease was reclaimed after the server had already granted locks without it.
    ReclaimWasLate,
    /// This many leases of an absent process were reclaimed for it.
    ReclaimedForAbsent { process: Holder, leases: usize },
    /// An attempt to reclaim the leases of absent processes has failed.
    ReclaimForAbsentFailed(Error),
    /// Several such attempts in a row have failed, which deserves a warning.
    ReclaimForAbsentKeepsFailing(Error),
}

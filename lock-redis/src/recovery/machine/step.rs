//! All steps of recovery, and the calls whose answers they wait for.

use std::time::Duration;

use leasehold::{LeaseId, Timestamp, Ttl};

use crate::recovery::leases::{Claim, Covered, OwnClaim};

#[derive(Debug)]
pub(super) enum Step {
    /// Turns to the epoch with this id, unless the server is an old primary.
    Enter(String),
    /// Renews the entry in the registry. An idle process only reads the registry.
    RenewEntry,
    /// Sends a heartbeat. If the server must still learn of leases, they are reclaimed first.
    Report(Reason),
    /// Has this process awaited until it has reclaimed its leases.
    Announce,
    /// Learns what was revoked, since that must not be reclaimed.
    ReadRevocations,
    /// Stores the leases of this process again.
    ReclaimOwn,
    /// Sends a heartbeat, and nothing before it.
    Heartbeat(Reason),
    /// Records that the server knows all leases of this process.
    Settle,
    /// Warns of a grace period that needs an operator.
    WarnOfAwaited,
    /// Reclaims the latest releases, once in each epoch.
    ReclaimReleases,
    /// Reads some of what is missing in the copies of the others' manifests.
    CopySome,
    /// Reads all of that. Other rounds get their turn in between.
    CopyAll,
    /// Reads the missing pieces of the manifests of these processes.
    CopyManifests(Vec<String>),
    ForAbsent(ForAbsent),
    Check(Check),
    /// Sends a heartbeat if a check has found it needed, and no other round has sent one since.
    ReportIf(Need),
    /// Lets other rounds have the turn.
    Yield,
    /// Deals with an error of the steps before it. Without one, an error ends the round.
    Catch(Catch),
}

/// The steps of one attempt to reclaim the leases of absent processes, in slices.
#[derive(Debug)]
pub(super) enum ForAbsent {
    Begin,
    /// Reads the manifests of the processes that the server has named.
    Read,
    CutSlice,
    SendSlice(Vec<Claim>),
    /// Records the answers to a slice, which may have been empty, and tells the server of progress.
    RecordSlice {
        was_empty: bool,
    },
    End,
}

/// What an operation needs before it is sent, or before its caller gets the answer.
#[derive(Debug)]
pub(super) enum Check {
    /// The server knows all leases of this process.
    Reclaimed,
    /// The primary, which nobody had confirmed when that was last needed, is confirmed now.
    Reconfirmed,
    /// No old primary goes on that would miss an extension.
    Extendable,
    /// No manifest names this lease as exclusive, which is about to become shared.
    DowngradePublished(LeaseId),
    /// These leases, which the server does not have, were not lost in a flush.
    NotFlushed(Vec<LeaseId>),
    /// Records the answer to a renewal that was sent at `sent`.
    Extended { sent: Timestamp, extended: Vec<(LeaseId, Ttl)>, missing: Vec<LeaseId> },
    /// Holders may rely on these leases.
    Reliable(Reliance),
    /// Asks the majority, unless a write that was sent at this instant counts already.
    AskMajority(Timestamp),
    /// Fails if nobody has confirmed the primary by the end of this try.
    Tried(Try),
    /// The next epoch has not refused this lease while its caller was blocked.
    StillHeld(LeaseId),
    /// The server has not missed this lease for a time.
    NotMissed(LeaseId),
    /// The epoch of the answer is not over.
    SameEpoch,
    /// The server has said just now whether it grants new locks.
    AskedWhetherOpen,
    /// An acquire that the grace period has refused is sent again if that is over.
    StillClosed,
}

/// Why a check may need a heartbeat.
#[derive(Debug)]
pub(super) enum Need {
    /// The server may not know all leases of this process.
    Unsettled,
    /// No heartbeat was sent after this instant. Only a heartbeat shows a flush.
    NoneSince(Timestamp),
    /// The last answer is too old to say whether the server grants new locks.
    MayBeOpen,
    /// Leases are about to be relied on, and the entry or the manifest may not cover them.
    Unreliable(Try),
    /// A manifest may name this lease as exclusive, which is about to become shared.
    Downgrade(LeaseId),
    /// This process has revoked these leases, which would have lasted for so long.
    Revoked(Vec<LeaseId>, Duration),
}

#[derive(Debug)]
pub(super) enum Catch {
    /// A refusal by the server is no error. It refuses new locks too, and says why each time.
    Refusal,
    /// Any error is only logged, with these words.
    Harmless(&'static str),
    /// The attempt to reclaim for the absent ends, and the next one goes on from there.
    Slice,
    /// The caller does not get this lease, so it is set aside. The error stays.
    Ungranted(LeaseId),
}

/// Why a heartbeat is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// Its time has come. Only this may shorten the entry, and reads the whole registry.
    Beat,
    /// For news: of this process's leases, or of the grace period.
    Update,
    /// A caller is about to receive a lease with this ttl.
    Grant(Duration),
    /// The first one in an epoch of a process that has leases to reclaim.
    Announce,
}

/// Leases that holders are about to rely on for `ttl`, by a write that was sent at `sent`.
#[derive(Clone, Debug, Default)]
pub(super) struct Reliance {
    pub(super) sent: Timestamp,
    pub(super) ttl: Duration,
    pub(super) ids: Vec<LeaseId>,
}

/// One of two tries to let holders rely on leases: a heartbeat, and then a confirmation of the
/// primary, each only if it is needed.
#[derive(Clone, Debug)]
pub(super) struct Try {
    pub(super) leases: Reliance,
    /// When the first try began.
    pub(super) began: Timestamp,
    /// Whether the manifest must name the leases before their holders get them.
    pub(super) needs_manifest: bool,
    pub(super) is_last: bool,
}

/// A request that was sent, with what its answer is needed for.
#[derive(Debug)]
pub(super) enum Call {
    /// Asks when the epoch with this id began, which this process has `met` at that instant.
    EpochBegin {
        id: String,
        met: Timestamp,
    },
    Heartbeat(Box<Heartbeat>),
    ReclaimOwn(Vec<OwnClaim>),
    ReclaimForAbsent(Vec<Claim>),
    /// Reclaims so many releases. `is_last`: no further ones are on their way.
    ReclaimReleases {
        count: usize,
        is_last: bool,
    },
    /// Reads pieces of the manifests of these processes. If any come, `go_on` is done next.
    Pieces {
        names: Vec<String>,
        go_on: Vec<Step>,
    },
    Idle(IdleRead, IdleQuestion),
}

/// What a heartbeat says of this process.
#[derive(Debug)]
pub(super) struct Statement {
    pub(super) reason: Reason,
    /// Whether it only brings further pieces after the heartbeat that had this reason.
    pub(super) is_sequel: bool,
    /// For how long to register it on a server alone, and where an old primary may go on.
    pub(super) lasts: Duration,
    pub(super) lasts_beside_replicas: Duration,
    /// The head of its manifest. Empty if it writes none.
    pub(super) head: String,
    /// The leases that the manifest covers, and whether it names them.
    pub(super) covers: Vec<Covered>,
    pub(super) names_leases: bool,
    /// The processes whose pieces it brings, each with the last one that the server has.
    pub(super) brings: Vec<(String, u64)>,
}

/// A heartbeat on its way, with what was known when it was sent.
#[derive(Debug)]
pub(super) struct Heartbeat {
    pub(super) statement: Statement,
    pub(super) sent: Timestamp,
    /// The name under which the server records its epoch.
    pub(super) name: String,
    pub(super) failover: Option<u64>,
    /// Whether it asks for the registry or its summary.
    pub(super) reads_registry: bool,
}

/// What an idle process has read so far in place of a heartbeat.
#[derive(Debug)]
pub(super) struct IdleRead {
    pub(super) began: Timestamp,
    /// The processes in the registry with their ends, if it was time to read them.
    pub(super) others: Option<Vec<(String, u64)>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum IdleQuestion {
    Registry,
    Epoch,
    Manifests,
}

impl Step {
    /// Whether the round must have the turn for this step, or must not. `None` if either will do.
    ///
    /// The turn lets one heartbeat be on its way at a time, and keeps the epoch from changing. A
    /// step that may take long, and needs neither, leaves the turn to others.
    pub(super) const fn needs_turn(&self) -> Option<bool> {
        match self {
            Self::Catch(_) => None,
            Self::Check(_)
            | Self::ForAbsent(ForAbsent::Begin | ForAbsent::SendSlice(_))
            | Self::ReclaimReleases
            | Self::Yield => Some(false),
            _ => Some(true),
        }
    }
}

impl Statement {
    /// Whether this is the first heartbeat for [`Reason::Beat`].
    pub(super) fn is_beat(&self) -> bool {
        self.reason == Reason::Beat && !self.is_sequel
    }
}

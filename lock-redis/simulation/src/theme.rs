//! Themes, which focus a run on one part of the protocol.
//!
//! Some bugs need a particular workload and a precise order of faults, which independent random
//! choices hardly ever combine. Most seeds therefore have a theme that constrains the deployment,
//! the workload and the faults together.

use std::ops::Range;

use crate::{rng::SeededRng, setup::Setup};

/// The seeds whose theme is always [`Theme::Slowness`].
const SLOW_SEEDS: Range<u64> = 1_000_000..2_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Theme {
    /// Up to three storms of any kind.
    Anything,
    /// A server loses its data while the holders are absent, and a new process starts.
    Absence,
    /// A server loses its last seconds of writes, in which a few keys changed hands often.
    Rewind,
    /// Behind one address, two primaries serve for longer than the margin.
    SplitBrain,
    /// Busy processes stay with a primary that stalls and is replaced by a majority.
    OldPrimary,
    /// A lagging replica is promoted. Some clients have no `Locker`.
    Lag,
    /// So many processes run that not all of them read the registry.
    Fleet,
    /// Connections to healthy servers break repeatedly while a few keys change hands often.
    Resets,
    /// Connections to healthy servers go silent, but new ones work.
    Silence,
    /// A server silently loses its data or is replaced. The holders are healthy but quiet, and a
    /// new process starts immediately.
    Replacement,
    /// One server stalls, which must cause hardly any handshakes.
    Stall,
    /// Clients are partitioned from different servers of a quorum, which also fail in turn.
    Votes,
    /// The servers keep their data, so almost every response can be checked. Leases are short, and
    /// the workload uses all request options, foreign ids and a fenced store.
    Contract,
    /// Many responses are lost or delayed, which causes retries. The servers are healthy, and most
    /// keys are free.
    Repeats,
    /// A server loses data repeatedly, while healthy processes use all kinds of requests.
    Restarts,
    /// Leases are often revoked, and their holders miss the message.
    Revocations,
    /// One process has more leases, and another more waiters, than fit into one script call.
    Masses,
    /// The servers are slow, or briefly reject everything. That may only cause delays.
    Slowness,
    /// With a full quarantine, the servers lose their data while the holders are absent.
    FullQuarantine,
    /// A quiet holder's connections are slow, stall or break. Later they die with their server.
    WornConnections,
    /// Individual calls are rejected partway through an operation or a recovery.
    Refusals,
    /// All processes take part in periodic jobs.
    Jobs,
    /// One process requests more locks than its slow server can grant.
    Overload,
    /// Routine faults happen one at a time, and may cause only the documented downtime.
    Incidents,
    /// The slots of a quiet holder migrate. Much later, it is absent during a restart.
    Resharding,
}

impl Theme {
    pub(crate) fn generate(seed: u64) -> Self {
        // Add new themes here, which leaves the other seeds unchanged.
        match SeededRng::new(seed, 6).in_range(0..100) {
            _ if SLOW_SEEDS.contains(&seed) => Self::Slowness,
            0..4 => Self::FullQuarantine,
            4..12 => Self::WornConnections,
            12..18 => Self::Refusals,
            18..27 => Self::Jobs,
            27..29 => Self::Overload,
            29..41 => Self::Incidents,
            41..43 => Self::Slowness,
            43..46 => Self::Absence,
            46..48 => Self::Revocations,
            48 => Self::Fleet,
            49..51 => Self::Lag,
            51..53 => Self::Resharding,
            _ => Self::generate_fallback(seed),
        }
    }

    fn generate_fallback(seed: u64) -> Self {
        match SeededRng::new(seed, 0).in_range(0..340) {
            0..3 => Self::Fleet,
            3..29 => Self::Absence,
            29..51 => Self::Rewind,
            51..61 => Self::SplitBrain,
            61..85 => Self::OldPrimary,
            85..103 => Self::Lag,
            103..115 => Self::Resets,
            115..125 => Self::Silence,
            125..153 => Self::Replacement,
            153..165 => Self::Votes,
            165..215 => Self::Contract,
            215..219 => Self::Masses,
            219..245 => Self::Repeats,
            245..265 => Self::Restarts,
            265..277 => Self::Revocations,
            330..340 => Self::Stall,
            _ => Self::Anything,
        }
    }

    /// The setups that suit this theme. A setup is repeated to make it more likely.
    pub(crate) const fn setups(self) -> &'static [Setup] {
        use Setup::{Address, Cluster, One, Quorum, Sentinels};
        match self {
            Self::Anything | Self::Resets | Self::Slowness => &[
                One, One, One, One, Address, Address, Sentinels, Sentinels, Sentinels, Cluster,
                Cluster, Cluster, Quorum,
            ],
            Self::Absence | Self::Rewind | Self::Restarts => {
                &[One, One, One, One, One, One, One, Address, Sentinels, Cluster]
            }
            Self::WornConnections | Self::Refusals => {
                &[One, One, One, Address, Sentinels, Sentinels, Cluster, Cluster, Quorum]
            }
            Self::Jobs => &[One, One, One, One, Address, Sentinels, Cluster],
            Self::Silence | Self::Replacement | Self::Stall | Self::FullQuarantine => {
                &[One, Address, Sentinels, Cluster, Quorum]
            }
            Self::Incidents => &[
                One, One, One, One, One, Address, Address, Sentinels, Sentinels, Sentinels,
                Cluster, Cluster, Cluster, Quorum,
            ],
            Self::Resharding => &[Cluster],
            Self::Votes => &[Quorum],
            Self::Revocations => &[One, One, One, Sentinels, Cluster],
            Self::SplitBrain => &[Address],
            Self::OldPrimary => &[Sentinels, Sentinels, Cluster],
            Self::Lag => &[Address, Address, Sentinels, Cluster],
            Self::Contract | Self::Repeats => {
                &[One, One, One, One, Address, Sentinels, Cluster, Quorum, Quorum]
            }
            Self::Fleet | Self::Masses | Self::Overload => &[One],
        }
    }
}

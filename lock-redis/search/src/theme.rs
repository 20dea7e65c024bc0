//! What a run is about.
//!
//! Some faults do harm only under certain programs, and in a narrow order. A run that draws all its
//! parts by themselves hardly ever has them together. So most seeds have a theme, which
//! narrows the servers, the programs and the storm to one part of the protocol.

use std::ops::Range;

use crate::{dice::Dice, setup::Setup};

/// The seeds whose theme is always [`Theme::Slowness`].
const SLOW_SEEDS: Range<u64> = 1_000_000..2_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Theme {
    /// Up to three storms of any kind.
    Anything,
    /// A server loses its data while the holders are away, and a new process comes.
    Absence,
    /// A server goes back some seconds, in which few keys have changed hands often.
    Rewind,
    /// Behind one address, two primaries serve for longer than the margin.
    SplitBrain,
    /// Busy processes stay with a primary that a majority replaces, and that stalls.
    OldPrimary,
    /// A replica takes over that lacks the last writes. Some programs have no `Locker`.
    Lag,
    /// So many processes run that not all of them read the registry.
    Fleet,
    /// The servers stay well. Connections break again and again while few keys change hands often.
    Resets,
    /// The servers stay well. Connections fall silent, and new ones work.
    Silence,
    /// A server loses its data or is replaced, and tells nobody. The holders are well and quiet,
    /// and a new process comes at once.
    Replacement,
    /// One server stands still for a while. That must cost hardly any handshake.
    Stall,
    /// Each client of a quorum loses its way to other servers, and those fail in turn.
    Votes,
    /// The servers keep their data, so nearly every answer can be judged. Leases are short, and the
    /// programs use all options of a request, foreign ids and a fenced store.
    Contract,
    /// The servers stay well, and most keys are free. Very many calls lose their answers, or get
    /// them late.
    Repeats,
    /// A server loses data again and again. The processes stay well, and use all kinds of request.
    Restarts,
    /// Leases are often revoked, and their holders miss the message.
    Revocations,
    /// One process has more leases, and another more waiters, than one batch or script takes.
    Masses,
    /// The servers are only slow, or refuse for a time. That must cost nothing but time.
    Slowness,
    /// Under a full quarantine, the servers lose their data while the holders are away.
    FullQuarantine,
    /// A quiet holder's connections are slow, stall or break. Later they die with their server.
    WornConnections,
    /// Single calls are refused within the rounds of an operation, and of a recovery.
    Refusals,
    /// All processes take part in periodic jobs.
    Jobs,
    /// One process asks for more locks than its slow server answers.
    Overload,
    /// Everyday faults come one at a time, and may cost no more than the manual says.
    Incidents,
    /// Slots move under a quiet holder. Long afterwards, it is absent at a restart.
    Resharding,
}

impl Theme {
    pub(crate) fn draw(seed: u64) -> Self {
        // A theme that is added here leaves all other seeds as they are.
        match Dice::new(seed, 6).number(0..100) {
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
            _ => Self::draw_among_the_rest(seed),
        }
    }

    fn draw_among_the_rest(seed: u64) -> Self {
        match Dice::new(seed, 0).number(0..340) {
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

    /// The setups that it can have. The likelier ones stand here several times.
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

//! Everyday faults that come one at a time, and what the manual lets each of them cost.
//!
//! A storm excuses nearly any delay. A single incident excuses only the times in
//! `docs/redis-failovers.md` and `docs/internals/protocol.md`, so it shows a backend that is safe,
//! but slow or wasteful. Times are in ms.

use leasehold_testkit::__internal::slot;

use crate::{
    book::{Time, name_of},
    dice::Dice,
    setup::Setup,
    share::Share,
    site::Deployment,
};

/// How many incidents a run has, and when the first one begins.
const COUNT: usize = 8;
const FIRST: u32 = 10_000;

/// How many keys a process keeps all the time. It takes as many again for each incident.
pub(crate) const KEPT: usize = 3;

/// For each key that passes to another process before an incident: its share before and after.
pub(crate) const PASSED_ON: [(Share, Share); 3] =
    [(Share::All, Share::All), (Share::All, Share::Read), (Share::Read, Share::All)];

/// How many keys the two holders use in all. The last one gets an extension before each incident.
pub(crate) const KEYS: usize = KEPT * 4 + PASSED_ON.len() + 1;

/// The longest fault of a server. A renewed lease of 30 s outlasts it.
const LONGEST: u32 = 14_000;

/// How long before a partition a replica begins to hang, or stops.
pub(crate) const LAGGING: u32 = 2_500;

/// After this time no process counts a replica that is gone: the margin, and two heartbeats.
pub(crate) const FORGETTING: u32 = 18_000;

/// How long a process takes to notice a dead connection, or a server that is back.
const NOTICING: u32 = 1_100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Stall,
    /// The connections break during a stall, so the processes must dial the stalled server.
    ResetInAStall,
    PausedWrites,
    /// Every command is refused.
    Quota,
    /// The connections break, and the server refuses the new ones.
    RefusedLogins,
    Reset,
    DeadConnections,
    /// The server refuses the probes of those connections.
    DeadWithoutProbes,
    /// The connections die while the server reacts too late for a probe.
    DeadAndBusy,
    /// The connections die just after a short stall.
    DeadAfterAStall,
    /// The connections break while each answer takes about a second.
    ResetWhileSlow,
    /// A server stalls whose answers have been taking seconds.
    StallWhileSlow,
    /// All processes are cut off.
    Partition(Replica),
    LostScripts,
    /// A process is replaced by one that is far away.
    FarNewcomer,
    Restart,
    /// A restart with all data, just after or while a process signs off that has had a lock.
    RestartInADeployment,
    /// A restart while no process reaches a Sentinel.
    RestartWithoutSentinels,
    /// The second process is cut off while the server loses its data.
    AbsentAtARestart,
    /// The second process is cut off while a replica takes over that lacks its newest leases.
    AbsentAtAFailover,
    ReplicaRestart,
    PowerCut,
    Flush,
    /// A server hangs. Then another one has its address, and no connection is closed.
    HungAndReplaced,
    /// The same for a server that has paused its writes.
    PausedAndReplaced,
    PlannedFailover,
    /// The address leads to a replica some time after its primary's host was lost.
    LostHost,
    /// The address leads to a replica while the old primary still holds its writes back.
    PausedAndMoved,
    /// A primary hangs until Sentinels or a Cluster have replaced it.
    HungPrimary,
    /// One Sentinel misses a planned failover, and goes on naming the old primary.
    StaleSentinel,
    /// For a while, only the leader of a planned failover names the successor.
    SlowAnnouncement,
    /// Two primaries and their replicas are down, and with them their Cluster.
    LostMajority,
    StalledSentinel,
    OneSilentSentinel,
    SilentSentinels,
    /// The connections break while all Sentinels are down.
    ResetWithoutSentinels,
    /// The slot of a primary's registry takes long to move.
    SlowMigration,
}

/// What has become of one replica before a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replica {
    Follows,
    /// It lacks the newest leases, so their holders must give them up.
    Hangs,
    /// The same, but its primary knows that it is gone.
    HasStopped,
    /// It has been gone for so long that only the other one counts.
    IsForgotten,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Incident {
    pub(crate) kind: Kind,
    /// The shard that it strikes, from 1.
    pub(crate) shard: u32,
    pub(crate) from: u32,
    /// How old the newest leases are then.
    pub(crate) age: u32,
    /// The length of its fault. Some kinds have none.
    pub(crate) lasts: u32,
    /// For how long from its beginning requests may fail on a server that it strikes.
    pub(crate) pause: u32,
    /// When all has been well again for a while. The next incident begins then.
    pub(crate) until: u32,
}

impl Kind {
    fn all_of(site: &Deployment) -> Vec<Self> {
        let mut all = vec![
            Self::Stall,
            Self::Stall,
            Self::ResetInAStall,
            Self::PausedWrites,
            Self::Quota,
            Self::RefusedLogins,
            Self::Reset,
            Self::DeadConnections,
            Self::DeadWithoutProbes,
            Self::DeadAfterAStall,
            Self::Partition(Replica::Follows),
            Self::LostScripts,
            Self::Restart,
            Self::RestartInADeployment,
            Self::Flush,
        ];
        let replacements = [Self::PowerCut, Self::HungAndReplaced, Self::PausedAndReplaced];
        match site.setup {
            Setup::One => all.extend(replacements.into_iter().chain([
                Self::FarNewcomer,
                Self::DeadAndBusy,
                Self::ResetWhileSlow,
                Self::StallWhileSlow,
            ])),
            Setup::Quorum => all.extend(replacements),
            Setup::Address => all.extend(
                [Self::PlannedFailover, Self::LostHost, Self::LostHost, Self::PausedAndMoved]
                    .repeat(2),
            ),
            Setup::Sentinels => all.extend(
                [
                    Self::OneSilentSentinel,
                    Self::SilentSentinels,
                    Self::RestartWithoutSentinels,
                    Self::ResetWithoutSentinels,
                    Self::StalledSentinel,
                    Self::StaleSentinel,
                    Self::SlowAnnouncement,
                ]
                .repeat(2),
            ),
            Setup::Cluster => all.extend([Self::SlowMigration, Self::LostMajority].repeat(3)),
        }

        if site.setup != Setup::Quorum {
            all.extend([Self::AbsentAtARestart; 3]);
        }
        if site.setup == Setup::Address {
            all.extend([Self::AbsentAtAFailover; 3]);
        }
        if site.replicas > 0 {
            all.push(Self::ReplicaRestart);
            all.extend([Replica::Hangs, Replica::HasStopped].map(Self::Partition).repeat(2));
        }
        if site.replicas > 1 {
            all.extend([Self::Partition(Replica::IsForgotten); 3]);
        }
        if site.setup.has_majority() {
            all.extend([Self::PlannedFailover; 2]);
            if site.failover_timeout < LONGEST {
                all.extend([Self::HungPrimary, Self::AbsentAtAFailover].repeat(4));
            }
        }
        all
    }

    /// Whether a new epoch follows it.
    const fn loses_a_server(self) -> bool {
        matches!(
            self,
            Self::Restart
                | Self::RestartInADeployment
                | Self::RestartWithoutSentinels
                | Self::AbsentAtARestart
                | Self::AbsentAtAFailover
                | Self::LostHost
                | Self::PausedAndMoved
                | Self::PowerCut
                | Self::Flush
                | Self::HungAndReplaced
                | Self::PausedAndReplaced
                | Self::PlannedFailover
                | Self::HungPrimary
                | Self::StaleSentinel
                | Self::SlowAnnouncement
                | Self::LostMajority
        )
    }

    pub(crate) const fn has_an_absent_holder(self) -> bool {
        matches!(self, Self::AbsentAtARestart | Self::AbsentAtAFailover)
    }

    /// Whether all connections fall silent.
    const fn mutes(self) -> bool {
        matches!(
            self,
            Self::DeadConnections
                | Self::DeadWithoutProbes
                | Self::DeadAndBusy
                | Self::DeadAfterAStall
        )
    }

    /// How long after the last incident it can begin.
    const fn lead(self) -> u32 {
        match self {
            Self::Partition(Replica::IsForgotten) => FORGETTING,
            // A process must have seen the replica follow.
            Self::Partition(Replica::Hangs | Replica::HasStopped) => 6_000,
            _ => 0,
        }
    }

    fn draw_length(self, dice: &mut Dice, site: &Deployment) -> u32 {
        let any = dice.pick(&[2_000, 6_000, 9_000, LONGEST]) - dice.below(&[1_300]);
        match self {
            Self::Reset
            | Self::DeadConnections
            | Self::LostScripts
            | Self::Flush
            | Self::PlannedFailover => 0,
            Self::DeadWithoutProbes => 3_900,
            // It ends between two of the times at which the kernel repeats the first dial.
            Self::Partition(Replica::Follows) if dice.percent(50) => dice.number(3_700..4_700),
            Self::Partition(replica) if replica != Replica::Follows => 6_000,
            Self::ResetWithoutSentinels | Self::StaleSentinel | Self::LostMajority => LONGEST,
            Self::StalledSentinel | Self::StallWhileSlow => 25_000,
            Self::SlowAnnouncement => 2_500,
            Self::FarNewcomer | Self::RestartWithoutSentinels => 6_000,
            Self::AbsentAtARestart | Self::AbsentAtAFailover => LONGEST,
            Self::HungPrimary | Self::DeadAndBusy | Self::ResetWhileSlow | Self::PausedAndMoved => {
                LONGEST
            }
            Self::DeadAfterAStall => 1_500,
            Self::RestartInADeployment => 800,
            // A longer one would start a failover.
            Self::Stall | Self::ResetInAStall | Self::Restart if site.setup.has_majority() => {
                any.min(site.failover_timeout - 2_000)
            }
            _ => any,
        }
    }

    fn pause(self, lasts: u32, site: &Deployment) -> u32 {
        let quarantine = if site.setup == Setup::Sentinels { 4_000 } else { 2_000 };
        // The time from the election of a Sentinel until it has promoted the replica.
        let promoting = if site.failover_step.is_zero() { 0 } else { 500 };
        let with_an_absent = match site.setup {
            Setup::Address => 16_000,
            Setup::Sentinels => 8_000,
            Setup::One | Setup::Cluster | Setup::Quorum => 5_000,
        };

        match self {
            Self::Reset
            | Self::LostScripts
            | Self::FarNewcomer
            | Self::OneSilentSentinel
            | Self::StalledSentinel
            | Self::ReplicaRestart => 0,
            Self::Stall | Self::PausedWrites => lasts,
            Self::ResetInAStall | Self::Quota => lasts + 500,
            // The backoff after an authentication failure is up to 1 s instead of 100 ms.
            Self::RefusedLogins => lasts + 1_400,
            // Only the majority can confirm the primary, and a dial to that may hang for 4 s.
            Self::Partition(replica)
                if site.setup.has_majority() && replica != Replica::Follows =>
            {
                lasts + 4_100
            }
            // Only a dial to a primary is repeated sooner than the kernel does that.
            Self::Partition(_) if site.setup.has_majority() => lasts + NOTICING + 2_000,
            Self::DeadConnections
            | Self::DeadWithoutProbes
            | Self::DeadAfterAStall
            | Self::Partition(_)
            | Self::StallWhileSlow
            | Self::ResetWhileSlow => lasts + NOTICING,
            // The limit of silence, and then some ten slow round trips.
            Self::DeadAndBusy => 4_500 + 3_000,
            // The second witness finds the new server.
            Self::PausedAndMoved => 2 * NOTICING + 3_000 + quarantine,
            // A node of a Cluster serves only 2 s after its start.
            Self::Restart | Self::RestartInADeployment if site.setup == Setup::Cluster => {
                lasts + 2_500 + quarantine
            }
            Self::Restart | Self::RestartInADeployment => lasts + 500 + quarantine,
            Self::PowerCut | Self::HungAndReplaced | Self::PausedAndReplaced | Self::LostHost => {
                lasts + NOTICING + quarantine
            }
            Self::Flush => 500 + 4_000,
            Self::RestartWithoutSentinels => lasts + NOTICING + 2_000 + quarantine,
            Self::AbsentAtARestart if site.setup == Setup::Cluster => 2_500 + with_an_absent,
            Self::AbsentAtAFailover if site.setup.has_majority() => {
                site.failover_timeout + 3_000 + with_an_absent
            }
            Self::AbsentAtARestart | Self::AbsentAtAFailover => 500 + with_an_absent,
            // Processes go on using the old primary for up to 3 s.
            Self::PlannedFailover | Self::StaleSentinel if site.setup == Setup::Sentinels => {
                promoting + 3_000 + quarantine
            }
            Self::PlannedFailover | Self::StaleSentinel => quarantine * 3 / 2,
            Self::SlowAnnouncement => lasts + 3_000 + quarantine,
            Self::LostMajority => lasts + 2_500 + quarantine,
            Self::HungPrimary => site.failover_timeout + promoting + 6_000,
            // The last confirmation, or the last heartbeat, counts for 3 s.
            Self::SilentSentinels | Self::ResetWithoutSentinels | Self::SlowMigration => {
                3_000 + NOTICING
            }
        }
    }
}

impl Incident {
    pub(crate) fn draw_all(dice: &mut Dice, site: &Deployment) -> Vec<Self> {
        let mut kinds = Kind::all_of(site);
        let mut all = Vec::<Self>::new();

        while all.len() < COUNT {
            let kind = dice.pick(&kinds);
            // A kind seldom shows more at its second time, unless a lease must survive it twice.
            kinds.retain(|other| *other != kind || kind.has_an_absent_holder());

            let from = all.last().map_or(FIRST, |last| last.until) + kind.lead();
            let lasts = kind.draw_length(dice, site);
            let pause = kind.pause(lasts, site);

            let calm = match kind {
                // An old primary takes a while to follow the new one.
                _ if kind.loses_a_server() && site.replicas > 0 => 14_000,
                // A subscription is seldom used, so its death is noticed late.
                _ if kind.mutes() || kind.has_an_absent_holder() => 10_000,
                _ => 7_000,
            };
            let until = from + pause.max(lasts) + calm + dice.below(&[1_000]);
            let shard = dice.number(1..site.shards() + 1);
            // While Sentinels list a dead replica, a lease counts as replicated a second later.
            let age = if kind == Kind::Partition(Replica::IsForgotten) {
                2_900
            } else {
                dice.pick(&[400, 1_900])
            };
            all.push(Self { kind, shard, from, age, lasts, pause, until });
        }
        all
    }

    /// Whether it can hold up requests for this key.
    pub(crate) fn strikes(&self, key: &str, site: &Deployment) -> bool {
        match site.setup {
            _ if self.kind.mutes() || matches!(self.kind, Kind::Partition(_)) => true,
            Setup::Quorum => false,
            // A Cluster that lacks a primary is down as a whole.
            Setup::Cluster => {
                matches!(
                    self.kind,
                    Kind::HungPrimary | Kind::AbsentAtAFailover | Kind::LostMajority
                ) || shard_of(key, site) == self.shard
            }
            Setup::One | Setup::Address | Setup::Sentinels => true,
        }
    }
}

/// A try for a key that is free.
#[derive(Debug)]
pub(crate) struct LockAttempt {
    pub(crate) key: String,
    pub(crate) requested_at: Time,
    pub(crate) responded_at: Time,
    /// Whether it is the first call of its process, which also waits for the connection.
    pub(crate) is_first: bool,
    pub(crate) failure: Option<String>,
}

/// The shard that has this key in a new Cluster, from 1.
pub(crate) fn shard_of(key: &str, site: &Deployment) -> u32 {
    u32::from(slot(name_of(key, site).as_bytes())) * 3 / 16_384 + 1
}

//! The servers of a run, and the settings of its clients.

use std::time::Duration;

use crate::{dice::Dice, setup::Setup, theme::Theme};

/// The servers of a run, and how its clients are set up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deployment {
    pub(crate) theme: Theme,
    pub(crate) setup: Setup,
    pub(crate) clients: u32,
    pub(crate) replicas: u32,
    pub(crate) plain_keys: bool,
    pub(crate) full_quarantine: bool,
    pub(crate) failover_timeout: u32,
    pub(crate) sentinels_in_url: usize,
    pub(crate) needs_replica: bool,
    pub(crate) may_evict: bool,
    pub(crate) latency: Duration,
    /// The time between two steps of a failover by Sentinels.
    pub(crate) failover_step: Duration,
    /// By how many µs the clocks of two servers differ at most.
    pub(crate) skew: u32,
    /// How many connections for commands a client has to each server.
    pub(crate) lanes: usize,
    pub(crate) response_timeout: Option<Duration>,
    pub(crate) retention: Option<Duration>,
    /// For how long a new connection keeps a server busy.
    pub(crate) handshake: Duration,
}

impl Deployment {
    pub(crate) fn draw(dice: &mut Dice, theme: Theme) -> Self {
        let (setup, is_fleet) = (dice.pick(theme.setups()), theme == Theme::Fleet);
        let replicas = dice.pick(match (setup, theme) {
            (Setup::One | Setup::Quorum, _) => &[0][..],
            (Setup::Address | Setup::Sentinels, _) => &[1, 2],
            (Setup::Cluster, Theme::OldPrimary | Theme::Lag) => &[1],
            (Setup::Cluster, _) => &[0, 1, 1, 1, 1],
        });
        let site = Self {
            theme,
            setup,
            clients: dice.pick(if is_fleet {
                &[40, 100, 120, 120, 120][..]
            } else {
                &[2, 3, 3, 4, 4, 5]
            }),
            replicas,
            plain_keys: dice.percent(match theme {
                Theme::Contract => 20,
                Theme::Restarts | Theme::Rewind => 25,
                _ => 12,
            }) && !is_fleet,
            full_quarantine: dice.percent(if theme == Theme::SplitBrain { 30 } else { 7 })
                && !is_fleet
                && theme != Theme::Masses,
            // A node that restarts in a partition serves for so long, and must open in that time.
            failover_timeout: match (theme, setup) {
                (Theme::OldPrimary, Setup::Cluster) => 10_000,
                _ => dice.pick(&[1_000, 2_000, 4_000, 5_000]),
            },
            sentinels_in_url: dice.pick(&[1, 2, 3, 3]),
            needs_replica: replicas > 0 && dice.percent(10),
            may_evict: dice.percent(10),
            latency: Duration::from_micros(dice.pick(&[200, 1_000, 5_000, 20_000])),
            failover_step: Duration::from_millis(dice.pick(&[1, 1, 500, 1_000])),
            // The servers of a quorum pass no lease to each other.
            skew: if setup == Setup::Quorum { 900_000 } else { 500 },
            lanes: if dice.percent(15) && !is_fleet { 3 } else { 1 },
            response_timeout: (dice.percent(15) && theme != Theme::Slowness)
                .then(|| Duration::from_millis(dice.pick(&[500, 800, 3_000]))),
            retention: dice.percent(8).then_some(Duration::from_secs(86_400)),
            // The servers must stay prompt while all processes connect at once.
            handshake: Duration::from_micros(dice.pick(&[0, if is_fleet { 100 } else { 1_000 }])),
        };

        match theme {
            Theme::FullQuarantine => Self { full_quarantine: true, ..site },
            Theme::WornConnections => Self { clients: 2, full_quarantine: false, ..site },
            Theme::Resharding => Self { clients: 3, full_quarantine: false, ..site },
            Theme::Refusals | Theme::Jobs => {
                Self { clients: site.clients.min(3), full_quarantine: false, ..site }
            }
            Theme::Overload => Self { theme, latency: site.latency, ..Self::usual(setup, 1) },
            Theme::Incidents => Self {
                failover_step: Duration::from_millis(
                    (dice.percent(50) && setup == Setup::Sentinels).into(),
                ),
                theme,
                latency: site.latency,
                handshake: site.handshake,
                replicas: match setup {
                    Setup::One | Setup::Quorum => 0,
                    Setup::Cluster => 1,
                    Setup::Address | Setup::Sentinels => dice.pick(&[1, 2, 2]),
                },
                failover_timeout: dice.pick(&[5_000, 30_000]),
                ..Self::usual(setup, 3)
            },
            _ => site,
        }
    }

    /// What a fixed plan has unless it says otherwise.
    pub(crate) const fn usual(setup: Setup, clients: u32) -> Self {
        Self {
            theme: if clients > 32 { Theme::Fleet } else { Theme::Anything },
            setup,
            clients,
            replicas: if matches!(setup, Setup::One | Setup::Quorum) { 0 } else { 1 },
            plain_keys: false,
            full_quarantine: false,
            failover_timeout: 2_000,
            sentinels_in_url: 3,
            needs_replica: false,
            may_evict: false,
            latency: Duration::from_millis(1),
            failover_step: Duration::ZERO,
            skew: 0,
            lanes: 1,
            response_timeout: None,
            retention: None,
            handshake: Duration::ZERO,
        }
    }

    /// How many primaries there are.
    pub(crate) const fn shards(&self) -> u32 {
        if matches!(self.setup, Setup::Cluster | Setup::Quorum) { 3 } else { 1 }
    }

    /// Whether there are only exclusive locks, and no queues.
    pub(crate) fn is_simple(&self) -> bool {
        self.plain_keys || self.setup == Setup::Quorum
    }
}

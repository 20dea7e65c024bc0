//! Generates the deployment: the servers, the network and the clients' settings.

use std::time::Duration;

use crate::{rng::SeededRng, setup::Setup, theme::Theme};

/// The servers of a run, and how its clients are configured.
///
/// `hunt --with` and the planted bugs select seeds by the `Debug` output of this type.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deployment {
    pub(crate) theme: Theme,
    pub(crate) setup: Setup,
    pub(crate) clients: u32,
    /// The number of replicas of each primary.
    pub(crate) replicas: u32,
    pub(crate) plain_keys: bool,
    pub(crate) full_quarantine: bool,
    /// How long a primary can be silent before Sentinels or a Cluster replace it, in ms.
    pub(crate) failover_timeout: u32,
    pub(crate) sentinels_in_url: usize,
    /// Whether `min-replicas-to-write` is set.
    pub(crate) needs_replica: bool,
    /// Whether the servers have an eviction policy.
    pub(crate) may_evict: bool,
    pub(crate) latency: Duration,
    /// The time between two steps of a failover by Sentinels.
    pub(crate) failover_step: Duration,
    /// The largest difference between two servers' clocks, in µs.
    pub(crate) skew: u32,
    /// How many connections for commands a client has to each server.
    pub(crate) lanes: usize,
    pub(crate) response_timeout: Option<Duration>,
    /// If this is set, a client reconnects as it does without TLS.
    pub(crate) connection_timeout: Option<Duration>,
    /// For how long a new connection keeps a server busy.
    pub(crate) handshake: Duration,
    /// Whether a delay is in the server, which catches up in order, rather than in the network.
    pub(crate) catches_up: bool,
}

impl Deployment {
    pub(crate) fn generate(rng: &mut SeededRng, theme: Theme) -> Self {
        let setup = rng.pick(theme.setups());
        let is_fleet = theme == Theme::Fleet;
        let replicas = rng.pick(match (setup, theme) {
            (Setup::One | Setup::Quorum, _) => &[0][..],
            (Setup::Address | Setup::Sentinels, _) => &[1, 2],
            (Setup::Cluster, Theme::OldPrimary | Theme::Lag) => &[1],
            (Setup::Cluster, _) => &[0, 1, 1, 1, 1],
        });

        let deployment = Self {
            theme,
            setup,
            clients: rng.pick(if is_fleet {
                &[40, 100, 120, 120, 120][..]
            } else {
                &[2, 3, 3, 4, 4, 5]
            }),
            replicas,
            plain_keys: rng.percent(match theme {
                Theme::Contract => 20,
                Theme::Restarts | Theme::Rewind => 25,
                _ => 12,
            }) && !is_fleet,
            full_quarantine: rng.percent(if theme == Theme::SplitBrain { 30 } else { 7 })
                && !is_fleet
                && theme != Theme::Masses,
            // A node that restarts in a partition serves for this long, and its epoch must open
            // meanwhile.
            failover_timeout: match (theme, setup) {
                (Theme::OldPrimary, Setup::Cluster) => 10_000,
                _ => rng.pick(&[1_000, 2_000, 4_000, 5_000]),
            },
            sentinels_in_url: rng.pick(&[1, 2, 3, 3]),
            needs_replica: replicas > 0 && rng.percent(10),
            may_evict: rng.percent(10),
            latency: Duration::from_micros(rng.pick(&[200, 1_000, 5_000, 20_000])),
            failover_step: Duration::from_millis(rng.pick(&[1, 1, 500, 1_000])),
            // The servers of a quorum don't replicate, so their clocks may differ more.
            skew: if setup == Setup::Quorum { 900_000 } else { 500 },
            lanes: if rng.percent(15) && !is_fleet { 3 } else { 1 },
            response_timeout: (rng.percent(15) && theme != Theme::Slowness)
                .then(|| Duration::from_millis(rng.pick(&[500, 800, 3_000]))),
            connection_timeout: None,
            // The servers must stay responsive while all processes connect at once.
            handshake: Duration::from_micros(rng.pick(&[0, if is_fleet { 100 } else { 1_000 }])),
            catches_up: theme == Theme::Slowness,
        };

        match theme {
            Theme::FullQuarantine => Self { full_quarantine: true, ..deployment },
            Theme::WornConnections => Self { clients: 2, full_quarantine: false, ..deployment },
            Theme::Resharding => Self { clients: 3, full_quarantine: false, ..deployment },
            Theme::Refusals | Theme::Jobs => {
                Self { clients: deployment.clients.min(3), full_quarantine: false, ..deployment }
            }
            Theme::Overload => Self {
                theme,
                latency: deployment.latency,
                catches_up: true,
                ..Self::with_defaults(setup, 1)
            },
            Theme::Incidents => Self {
                failover_step: Duration::from_millis(
                    (rng.percent(50) && setup == Setup::Sentinels).into(),
                ),
                theme,
                latency: deployment.latency,
                handshake: deployment.handshake,
                catches_up: true,
                replicas: match setup {
                    Setup::One | Setup::Quorum => 0,
                    Setup::Cluster => 1,
                    Setup::Address | Setup::Sentinels => rng.pick(&[1, 2, 2]),
                },
                failover_timeout: rng.pick(&[5_000, 30_000]),
                ..Self::with_defaults(setup, 3)
            },
            _ => deployment,
        }
    }

    /// The deployment of a fixed plan that sets no options.
    pub(crate) const fn with_defaults(setup: Setup, clients: u32) -> Self {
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
            connection_timeout: None,
            handshake: Duration::ZERO,
            catches_up: false,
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

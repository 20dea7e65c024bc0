//! The configuration of a simulated Redis deployment, and how clients connect to it.

use std::{fmt, sync::Arc, time::Duration};

use leasehold::{LockBackend, Result, wrap::QuorumBackend};
use leasehold_redis::{PlainRedis, RedisConfig};

use super::{
    Observer,
    network::{Host, PORT},
    sentinel::Sentinel,
};

/// The host name that resolves to the primary.
pub(super) const PRIMARY_HOST_NAME: &str = "redis";

/// A date in 2023, in µs. Tokens derive from the clock, and a real fence rejects tokens from the
/// future.
const PAST_DATE: u64 = 1_700_000_000_000_000;

/// Simulated Redis servers, for [`Harness::on_redis`](crate::harness::Harness::on_redis) and
/// [`Sim::on_redis`](crate::harness::Sim::on_redis).
///
/// Each client runs the real Redis backend, and the servers run its real scripts as Redis 7.0 does.
/// A real failover can take longer, so don't use these servers to choose a TTL or a `wait`.
///
/// The servers start empty, so under a hand-written plan the first lock waits for their initial
/// quarantine. The `simulator` page of [`leasehold::guide`] lists the available faults.
///
/// Only the lockers and the backend of a [`Node`](crate::harness::Node) reach these servers. A
/// [`FencedRedis`](leasehold_redis::FencedRedis), or a backend that the service connects itself,
/// uses real threads and sockets, which can't be simulated. Keep fenced values in a
/// [`SimStore`](crate::harness::SimStore).
///
/// ```
/// use std::time::Duration;
///
/// use leasehold::Config;
/// use leasehold_testkit::harness::{Sim, SimRedis};
///
/// let plan = "restart server without data at 5s".parse()?;
/// let run = Sim::new(1).on_redis(SimRedis::one_server()).clients(1).plan(plan).run(async |node| {
///     let locker = node.locker_with(Config::default());
///     let guard = locker.lock("job").acquire().await.expect("nobody else asks");
///     node.runtime().sleep(Duration::from_secs(10)).await;
///     guard.finish().await.expect("the lease has outlived the restart");
/// });
/// assert!(run.is_ok(), "{:?}", run.finding());
/// # Ok::<(), leasehold_testkit::harness::ParsePlanError>(())
/// ```
#[derive(Clone)]
pub struct SimRedis {
    pub(super) topology: Topology,
    plain_keys: bool,
    settings: Arc<dyn Fn(RedisConfig) -> RedisConfig + Send + Sync>,
    pub(crate) tuning: Tuning,
    /// Whether to reject a plan that names something this topology lacks.
    pub(crate) checks_plans: bool,
    /// Whether [new servers grant sooner](super::first_epoch) than real ones.
    pub(crate) shortens_first_quarantine: bool,
    /// The offset of the servers' wall clocks from simulated time, in µs.
    pub(crate) wall_clock_ahead: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    OneServer,
    OneAddress,
    Sentinels,
    Cluster,
    Quorum,
}

/// Additional parameters, which the Redis backend's own simulation varies.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// How many replicas each primary has.
    pub replicas: usize,
    /// How long a primary must be unreachable before Sentinels or a Cluster replace it.
    pub failover_timeout: Duration,
    /// How long a Sentinel takes from its election to the promotion, and from there to its
    /// announcement. Zero makes the failover atomic.
    pub failover_step: Duration,
    /// Whether delayed messages all arrive when the delay ends, as with a slow server that catches
    /// up. Otherwise later messages on other connections overtake them, as in a network.
    pub catches_up: bool,
    /// How long each new connection keeps a server or a Sentinel busy, like a TLS handshake.
    pub handshake: Duration,
    /// How far each server's clock is ahead, in µs.
    pub clock_leads: Vec<u64>,
    /// How many of the Sentinels the URL lists.
    pub sentinels_in_url: usize,
    /// Whether the servers have `min-replicas-to-write 1`.
    pub needs_replica: bool,
    /// Whether the servers have `maxmemory-policy volatile-lru`. They never run short of memory.
    pub may_evict: bool,
    /// Receives every event of the servers.
    pub observer: Option<Arc<dyn Observer>>,
}

impl Topology {
    pub(super) const fn shards(self) -> usize {
        if matches!(self, Self::Cluster | Self::Quorum) { 3 } else { 1 }
    }
}

impl SimRedis {
    /// One server without replicas.
    #[must_use]
    pub fn one_server() -> Self {
        Self::new(Topology::OneServer, 0)
    }

    /// A primary and a replica behind one address, as most hosted services have. Only a plan makes
    /// the replica take over.
    #[must_use]
    pub fn replicas_behind_one_address() -> Self {
        Self::new(Topology::OneAddress, 1)
    }

    /// A primary, two replicas, and three Sentinels that replace the primary after 5 s of silence.
    #[must_use]
    pub fn sentinels() -> Self {
        Self::new(Topology::Sentinels, 2)
    }

    /// A Cluster of three primaries, each with a replica that takes over after 5 s of silence.
    ///
    /// Two shards keep serving without the third, as with `cluster-require-full-coverage no`.
    #[must_use]
    pub fn cluster() -> Self {
        Self::new(Topology::Cluster, 1)
    }

    /// Three independent servers under a [`QuorumBackend`].
    #[must_use]
    pub fn quorum() -> Self {
        Self::new(Topology::Quorum, 0)
    }

    /// Makes the clients use [`PlainRedis`].
    #[must_use]
    pub const fn on_plain_keys(mut self) -> Self {
        self.plain_keys = true;
        self
    }

    /// Configures each client's backend as your program does, for example with
    /// [`RedisConfig::full_quarantine`].
    ///
    /// `change` must keep the URL of the configuration that it receives. Authentication, TLS and
    /// `address_map` are not simulated. If the prefix is a hash tag, such as `{lh}`, the triggers
    /// `heartbeat`, `opening` and `reclaim` don't work. A run panics if the configuration is
    /// invalid.
    #[must_use]
    pub fn settings(
        mut self,
        change: impl Fn(RedisConfig) -> RedisConfig + Send + Sync + 'static,
    ) -> Self {
        self.settings = Arc::new(change);
        self
    }

    fn new(topology: Topology, replicas: usize) -> Self {
        let tuning = Tuning {
            replicas,
            failover_timeout: Duration::from_secs(5),
            sentinels_in_url: Sentinel::COUNT,
            failover_step: Duration::ZERO,
            catches_up: false,
            handshake: Duration::ZERO,
            clock_leads: Vec::new(),
            needs_replica: false,
            may_evict: false,
            observer: None,
        };

        let settings = Arc::new(|config| config);
        Self {
            topology,
            plain_keys: false,
            settings,
            tuning,
            checks_plans: true,
            shortens_first_quarantine: true,
            wall_clock_ahead: PAST_DATE,
        }
    }

    /// Creates the backend of one client process. `on_machine` binds its configuration to the
    /// simulated machine.
    pub(super) fn backend(
        &self,
        on_machine: impl Fn(RedisConfig) -> RedisConfig,
    ) -> Result<Arc<dyn LockBackend>> {
        let connect = |url: String| {
            let config = on_machine((self.settings)(RedisConfig::new(url)));
            Ok(match self.plain_keys {
                true => Arc::new(PlainRedis::connect_lazy(config)?) as Arc<dyn LockBackend>,
                false => Arc::new(config.connect_lazy()?),
            })
        };

        let address = |host: Host| format!("{}:{PORT}", host.name());
        let primaries = (0..self.topology.shards()).map(|shard| shard * (1 + self.tuning.replicas));
        let primaries: Vec<_> = primaries.map(Host::Server).map(address).collect();

        match self.topology {
            Topology::OneServer | Topology::OneAddress => {
                connect(format!("redis://{PRIMARY_HOST_NAME}"))
            }
            Topology::Sentinels => {
                let sentinels: Vec<_> =
                    (0..self.tuning.sentinels_in_url).map(Host::Sentinel).map(address).collect();
                connect(format!("redis+sentinel://{}/locks", sentinels.join(",")))
            }
            Topology::Cluster => connect(format!("redis://{}", primaries.join(","))),
            Topology::Quorum => {
                let backends = primaries.iter().map(|server| connect(format!("redis://{server}")));
                Ok(Arc::new(QuorumBackend::new(backends.collect::<Result<Vec<_>>>()?)?))
            }
        }
    }
}

impl fmt::Debug for SimRedis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topology, plain_keys, .. } = self;
        let mut debug = f.debug_struct("SimRedis");
        debug.field("topology", topology).field("plain_keys", plain_keys).finish_non_exhaustive()
    }
}

//! Which servers a run has, and how its clients connect to them.

use std::{fmt, sync::Arc, time::Duration};

use leasehold::{LockBackend, Result, wrap::QuorumBackend};
use leasehold_redis::{PlainRedis, RedisConfig};

use super::{
    Observer,
    network::{Host, PORT},
    sentinel::Sentinel,
};

/// The name that leads to the primary.
pub(super) const ADDRESS: &str = "redis";

/// A day of 2023, in µs. Tokens follow the clock, and a real fence refuses one from the future.
const PAST_DATE: u64 = 1_700_000_000_000_000;

/// Simulated Redis servers, for [`Harness::on_redis`](crate::harness::Harness::on_redis) and
/// [`Sim::on_redis`](crate::harness::Sim::on_redis).
///
/// Each client then runs the real Redis backend, and the servers run its real scripts. So a restart
/// or a failover does to your locks what it does in production. All servers are Redis 7.0.
/// They are new, so under a plan of your own the first lock waits for their first quarantine.
/// The page `simulator` of [`leasehold::guide`] lists the faults that plans can then have.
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
/// # Ok::<(), leasehold_testkit::sim::ParsePlanError>(())
/// ```
#[derive(Clone)]
pub struct SimRedis {
    pub(super) topology: Topology,
    plain_keys: bool,
    settings: Arc<dyn Fn(RedisConfig) -> RedisConfig + Send + Sync>,
    pub(crate) tuning: Tuning,
    /// Whether a plan is refused if it names what these servers lack.
    pub(crate) checks_plans: bool,
    /// Whether [new servers grant sooner](super::first_epoch) than real ones.
    pub(crate) shortens_first_quarantine: bool,
    /// What the wall clocks of the servers are ahead of the simulation's, in µs.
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

/// What the search of the Redis backend varies besides.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// How many replicas each primary has.
    pub replicas: usize,
    /// For how long a primary must be silent before Sentinels or a Cluster replace it.
    pub failover_timeout: Duration,
    /// How long a Sentinel takes from its election to the promotion, and from there to its
    /// announcement. With zero, all that is one step.
    pub failover_step: Duration,
    /// In a Cluster: whether a replica stands only once it has had a copy, and a promotion is
    /// forced if the primary does not take part. The stored plans of users count on neither.
    pub has_real_elections: bool,
    /// Whether the end of a delay lets all that it has held up arrive, as a slow server answers in
    /// turn. Otherwise later messages overtake them on other connections, as in a network.
    pub catches_up: bool,
    /// For how long each new connection keeps a server or a Sentinel busy, as TLS does.
    pub handshake: Duration,
    /// By how many µs the clock of each server is ahead.
    pub clock_leads: Vec<u64>,
    /// How many of the Sentinels the url names.
    pub sentinels_in_url: usize,
    /// Whether the servers have `min-replicas-to-write 1`.
    pub needs_replica: bool,
    /// Whether the servers have `maxmemory-policy volatile-lru`. They never run short of memory.
    pub may_evict: bool,
    /// Who looks at the servers.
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
    #[must_use]
    pub fn cluster() -> Self {
        Self::new(Topology::Cluster, 1)
    }

    /// Three independent servers under a [`QuorumBackend`].
    #[must_use]
    pub fn quorum() -> Self {
        Self::new(Topology::Quorum, 0)
    }

    /// Lets the clients use [`PlainRedis`].
    #[must_use]
    pub const fn on_plain_keys(mut self) -> Self {
        self.plain_keys = true;
        self
    }

    /// Changes the default settings of each client's backend as your program does, for example by
    /// [`RedisConfig::full_quarantine`]. Keep the url of the settings that `change` gets. The
    /// simulation has no logins, TLS or `address_map`.
    ///
    /// A run panics if the settings are out of bounds.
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
            has_real_elections: false,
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

    /// Makes the backend of one process. `on_machine` puts its settings into the simulation.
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
            Topology::OneServer | Topology::OneAddress => connect(format!("redis://{ADDRESS}")),
            Topology::Sentinels => {
                let named: Vec<_> =
                    (0..self.tuning.sentinels_in_url).map(Host::Sentinel).map(address).collect();
                connect(format!("redis+sentinel://{}/locks", named.join(",")))
            }
            Topology::Cluster => connect(format!("redis://{}", primaries.join(","))),
            Topology::Quorum => {
                let each = primaries.iter().map(|server| connect(format!("redis://{server}")));
                Ok(Arc::new(QuorumBackend::new(each.collect::<Result<Vec<_>>>()?)?))
            }
        }
    }
}

impl fmt::Debug for SimRedis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topology, plain_keys, .. } = self;
        let mut shown = f.debug_struct("SimRedis");
        shown.field("topology", topology).field("plain_keys", plain_keys).finish_non_exhaustive()
    }
}

//! The client side of a simulation: the [`Node`] handle, its backends and its store accesses.

mod access;
pub(super) mod backend;
mod progress;
pub(super) mod traced_backend;

use std::{fmt, sync::Arc};

use leasehold::{
    Clock, Config, ConfigBuilder, FencingToken, Lease, LockBackend, LockKey, Locker, Runtime,
    Timestamp,
};

use super::{
    faults::triggers::{Sends, TriggerEvent},
    outcome::{
        Finding,
        trace::{Author, Step},
    },
    plan::{Action, Change, Leg, Point},
    world::World,
};

/// A handle to one simulated client process, with its own clock and connection to the lock server.
///
/// [`Sim::run`](super::Sim::run) passes a node to each client. Clones are cheap, and refer to the
/// same client. The tasks and timers of tokio and of [`runtime`](Self::runtime) are simulated, but
/// sockets and threads are not.
#[derive(Clone)]
pub struct Node {
    pub(super) world: Arc<World>,
    pub(super) client: u32,
    pub(super) life: u32,
    pub(super) runtime: Runtime,
    pub(super) wall: Arc<dyn Clock>,
    pub(super) backend: Arc<dyn LockBackend>,
}

impl Node {
    /// Returns the client's number, starting at 1.
    #[must_use]
    pub const fn number(&self) -> u32 {
        self.client
    }

    /// Returns how often the client crashed or was shut down before this process started.
    #[must_use]
    pub const fn life(&self) -> u32 {
        self.life
    }

    /// Returns the client's runtime: its drifting monotonic clock, its randomness and its tasks.
    #[must_use]
    pub const fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// Returns the client's wall clock, which faults can step in either direction. Never compute a
    /// lease's expiry from it.
    #[must_use]
    pub fn wall_clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.wall)
    }

    /// Returns a backend that calls the lock server over the simulated network. Its calls are
    /// recorded in the run's history.
    #[must_use]
    pub fn backend(&self) -> Arc<dyn LockBackend> {
        Arc::clone(&self.backend)
    }

    /// Returns a locker configuration scaled to the run's [TTL](super::Sim::ttl).
    ///
    /// Leases default to that TTL. Operations time out after a fifth of it, and waits after ten
    /// times it.
    pub fn config(&self) -> ConfigBuilder {
        let settings = &self.world.settings;
        Config::builder()
            .ttl(settings.ttl)
            .op_timeout(settings.op_timeout())
            .wait(settings.ttl * 10)
    }

    /// Creates a locker with [`config`](Self::config).
    ///
    /// It waits far longer than a production locker. To test a service, pass the service's own
    /// configuration to [`locker_with`](Self::locker_with).
    ///
    /// # Panics
    /// If the run's [TTL](super::Sim::ttl) is below 3 ms, which is too short for the default drift
    /// allowance.
    #[must_use]
    pub fn locker(&self) -> Locker {
        let config = self.config().build();
        #[expect(clippy::expect_used, reason = "only a ttl that the caller chose can be wrong")]
        let config = config.expect("the ttl of the run is long enough for a locker");
        self.locker_with(config)
    }

    /// Creates a locker with the given configuration. A `shut down` fault shuts it down.
    #[must_use]
    pub fn locker_with(&self, config: Config) -> Locker {
        let locker = Locker::from_arc(self.backend(), config);

        let mut state = self.world.state();
        let has_shutdowns = state.triggers.has_shutdowns();
        if let Some(host) = state.client_host(self.client) {
            host.drift_allowance = Some(locker.config().drift());
            host.lockers.extend(has_shutdowns.then(|| locker.clone()));
        }
        drop(state);

        locker
    }

    /// Whether a plan has begun to shut this process down.
    pub(crate) fn is_closing(&self) -> bool {
        self.world.state().client_host(self.client).is_some_and(|host| host.is_closing)
    }

    /// Marks a point at which plans can inject faults, as in `pause holder for 2 ttl before write`,
    /// and yields to other tasks.
    ///
    /// Put one wherever a pause would matter, above all between the check of a lease and the work
    /// that the lease protects. Names follow the same rules as those of
    /// [accesses](crate::harness::SimStore::access).
    pub async fn point(&self, name: &str) {
        let _actions = self.arrive_at(name, Sends::Nothing);
        self.yield_now().await;
    }

    pub(super) async fn yield_now(&self) {
        let mut has_yielded = false;
        std::future::poll_fn(|context| {
            if std::mem::replace(&mut has_yielded, true) {
                return std::task::Poll::Ready(());
            }
            context.waker().wake_by_ref();
            std::task::Poll::Pending
        })
        .await;
    }

    /// Records that the client reached a point. Returns how faults change the messages that it
    /// sends from there.
    pub(super) fn arrive_at(&self, name: &str, sends: Sends) -> Vec<(Leg, Change)> {
        let world = &self.world;
        let now = world.now().as_nanos();
        let mut state = world.state();
        if !state.is_alive(self.client, self.life) {
            return Vec::new();
        }

        let point: Arc<str> = name.into();
        if !state.coverage.points.contains(&point) {
            state.coverage.points.insert(Arc::clone(&point));
        }
        let is_fallible = sends == Sends::FallibleAccess;
        state.trace.add(now, Step::Point { client: self.client, name: point, is_fallible });

        let faults = world.fire_triggers(
            &mut state,
            TriggerEvent::Point(&Point::of(name), sends),
            self.client,
        );
        world.maybe_pause(&mut state, self.client, format_args!("before {name}"));
        faults.iter().filter_map(Action::change).collect()
    }

    /// Checks from now on that the server has this lease whenever the lease reports itself valid.
    ///
    /// The run fails with [`Finding::NotHeld`] if the server ends the lease earlier, and with
    /// [`Finding::TwoHolders`] if two watched leases on one key are valid at once. A lease may end
    /// early if it is revoked, the server loses its data, or the server's clock is changed.
    ///
    /// Use this only for exclusive leases.
    pub fn watch(&self, lease: &Lease) {
        let key = lease.key().clone();
        let token = lease.token();
        let lease = lease.clone();
        self.claim(key, token, move || lease.is_valid().then(|| lease.valid_until()));
    }

    /// Like [`watch`](Self::watch), for code that holds a lease without a [`Lease`].
    ///
    /// `until` returns the expiry that the code assumes, on this client's clock, or `None` once the
    /// code no longer relies on the lease.
    pub fn claim(
        &self,
        key: LockKey,
        token: FencingToken,
        until: impl Fn() -> Option<Timestamp> + Send + 'static,
    ) {
        self.world.claim(self.client, self.life, key, token, Box::new(until));
    }

    /// Records that the client used a feature that the simulator does not support.
    pub(crate) fn unsupported(&self, what: &'static str) {
        self.world.trace(Step::Unsupported { client: self.client, what });
    }

    /// Fails the run with [`Finding::Failed`] and this message. The client keeps running.
    pub fn fail(&self, message: impl Into<String>) {
        self.world.state().findings.push(Finding::Failed(message.into()));
    }

    /// Writes a message to the trace.
    #[doc(alias = "log")]
    pub fn say(&self, message: impl Into<Arc<str>>) {
        self.log(Author::User, message.into());
    }

    pub(crate) fn log(&self, author: Author, words: Arc<str>) {
        self.world.trace(Step::Log { client: self.client, words, author });
    }

    /// Returns the true time since the run began, for histories and final checks. A real client
    /// could not know it.
    #[must_use]
    pub fn true_time(&self) -> Timestamp {
        self.world.now()
    }

    /// Returns whether faults may still be injected. Use it to keep a workload running until they
    /// end.
    #[must_use]
    pub fn is_stormy(&self) -> bool {
        self.world.state().stormy
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Node {}, life {}", self.client, self.life)
    }
}

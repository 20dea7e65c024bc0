//! A client of the simulation, as its own code sees it.

use std::{fmt, sync::Arc};

use leasehold::{
    Clock, Config, ConfigBuilder, FencingToken, Lease, LockBackend, LockKey, Locker, Runtime,
    Timestamp,
};

use super::{
    armed::{Occasion, Sends},
    outcome::Finding,
    plan::{Change, Leg, Point, What},
    trace::Step,
    world::World,
};

/// One client: a machine with its own clock, a process on it, and a connection to the server.
///
/// The code of the client gets its node from [`Sim::run`](super::Sim::run). Cloning is cheap, and
/// clones are the same client. Tokio's tasks and timers are part of the simulation, and so are
/// those of [`runtime`](Self::runtime). Sockets and threads are not.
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
    /// The client's number, from 1.
    #[must_use]
    pub const fn number(&self) -> u32 {
        self.client
    }

    /// How often the client has crashed or was shut down before: 0 in its first life.
    #[must_use]
    pub const fn life(&self) -> u32 {
        self.life
    }

    /// The client's clock (monotonic, at its own rate), randomness and tasks.
    #[must_use]
    pub const fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// The client's wall clock, which faults can set, also back. Never compute the end of a lease
    /// from it.
    #[must_use]
    pub fn wall_clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.wall)
    }

    /// The lock server as a backend: behind the simulated network, and on this client's runtime.
    /// Its calls are recorded.
    #[must_use]
    pub fn backend(&self) -> Arc<dyn LockBackend> {
        Arc::clone(&self.backend)
    }

    /// Settings that fit the run: its [ttl](super::Sim::ttl) is the default ttl of a lease,
    /// an operation times out after a fifth of it, and a wait after ten times it.
    pub fn config(&self) -> ConfigBuilder {
        let settings = &self.world.settings;
        Config::builder()
            .ttl(settings.ttl)
            .op_timeout(settings.op_timeout())
            .wait(settings.ttl * 10)
    }

    /// A locker with [these settings](Self::config). It waits far longer than one in production,
    /// so to test a service, give its own settings to [`locker_with`](Self::locker_with).
    ///
    /// # Panics
    /// If the run's [ttl](super::Sim::ttl) is too short for the default drift allowance: below 3
    /// ms.
    #[must_use]
    pub fn locker(&self) -> Locker {
        let config = self.config().build();
        #[expect(clippy::expect_used, reason = "only a ttl that the caller chose can be wrong")]
        let config = config.expect("the ttl of the run is long enough for a locker");
        self.locker_with(config)
    }

    /// A locker with these settings. The line `shut down` of a plan shuts it down.
    #[must_use]
    pub fn locker_with(&self, config: Config) -> Locker {
        let locker = Locker::from_arc(self.backend(), config);
        let mut state = self.world.state();
        if state.armed.has_shutdowns()
            && let Some(link) = state.link(self.client)
        {
            link.lockers.push(locker.clone());
        }
        drop(state);
        locker
    }

    /// Whether a plan has begun to shut this process down.
    pub(crate) fn is_closing(&self) -> bool {
        self.world.state().link(self.client).is_some_and(|link| link.is_closing)
    }

    /// Marks a place that plans can name (`pause holder for 2 ttl before write`), and lets other
    /// tasks run.
    ///
    /// Put one wherever a pause would matter, above all between the check of a lease and the work
    /// that the lease protects. Names follow the same rules as those of
    /// [accesses](crate::harness::SimStore::access).
    pub async fn point(&self, name: &str) {
        let _no_message = self.arrive_at(name, Sends::Nothing);
        self.let_others_run().await;
    }

    pub(super) async fn let_others_run(&self) {
        let mut came = false;
        std::future::poll_fn(|context| {
            if std::mem::replace(&mut came, true) {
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
        if !state.lives(self.client, self.life) {
            return Vec::new();
        }
        let place: Arc<str> = name.into();
        if !state.coverage.points.contains(&place) {
            state.coverage.points.insert(Arc::clone(&place));
        }
        state.trace.add(now, Step::Point { client: self.client, name: place });
        let faults = world.occur(&mut state, Occasion::Point(&Point::of(name), sends), self.client);
        world.storm(&mut state, self.client, format_args!("before {name}"));
        faults.iter().filter_map(What::change).collect()
    }

    /// Checks this lease from now on, up to the last instant at which it says that it is valid. The
    /// run fails with [`Finding::NotHeld`] if the server ended the lease earlier, and with
    /// [`Finding::TwoHolders`] if two watched leases are valid on one key at once.
    ///
    /// Only for exclusive leases. It is no failure if a lease ended early because it was revoked,
    /// the server lost its data, or the server's clock was set.
    pub fn watch<B: LockBackend + ?Sized>(&self, lease: &Lease<B>) {
        let (key, token) = (lease.key().clone(), lease.token());
        let lease = lease.clone();
        self.claim(key, token, move || lease.is_valid().then(|| lease.valid_until()));
    }

    /// As [`watch`](Self::watch), for code that holds a lease without a [`Lease`]. `until` returns
    /// until when the code believes that it has the lease, on this client's clock, or `None` if it
    /// no longer does.
    pub fn claim(
        &self,
        key: LockKey,
        token: FencingToken,
        until: impl Fn() -> Option<Timestamp> + Send + 'static,
    ) {
        self.world.claim((self.client, self.life), key, token, Box::new(until));
    }

    /// Notes that the simulation can't do `what` for this client.
    pub(crate) fn unsupported(&self, what: &'static str) {
        self.world.step(Step::Unsupported { client: self.client, what });
    }

    /// Makes the run fail with this sentence.
    pub fn fail(&self, sentence: impl Into<String>) {
        self.world.state().findings.push(Finding::Failed(sentence.into()));
    }

    /// Writes these words into the trace.
    #[doc(alias = "log")]
    pub fn say(&self, words: impl Into<Arc<str>>) {
        self.world.step(Step::Words { client: self.client, words: words.into() });
    }

    /// The true time since the run began, for histories and final checks. A real client could not
    /// know it.
    #[must_use]
    pub fn true_time(&self) -> Timestamp {
        self.world.now()
    }

    /// Whether faults may still happen. Use it in code that works until the faults are over.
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

//! Warms up a deployment before the clients start.
//!
//! A new Redis server is in quarantine for a while after its first use. Production servers are past
//! that stage, so an extra client, which plans can't target, uses them first.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::future::try_join_all;
use leasehold::{
    __internal::with_simulated_thread,
    LockBackend, LockKey, Result, Runtime, Timestamp, Ttl,
    backend::{AcquireRequest, poll_acquire},
    runtime::SeededEntropy,
};

use crate::{
    execute::Incoming,
    harness::sim::{
        Attempt, Sim, Span, Storm,
        machine::{Machine, clock::LocalClock, thread::Thread},
        world::{Command, Spawner, World},
    },
};

/// The number of the warm-up client, which is above that of any regular client.
pub(in crate::harness::sim) const WARM_UP_CLIENT: u32 = 1_001;

/// A key on each shard of a Cluster.
const KEYS: [&str; 3] = ["leasehold:first:1", "leasehold:first:2", "leasehold:first:3"];

/// Starts the warm-up client and returns its machine, if the run has a deployment.
pub(in crate::harness::sim) fn spawn(world: &Arc<World>, incoming: Incoming) -> Option<Machine> {
    let deployment = world.deployment.get()?;
    let clock = LocalClock::new(&world.true_clock, Timestamp::ORIGIN, 0);
    let machine = Machine::new(clock.clone(), &world.settings);
    let tokio_context = Arc::clone(machine.tokio_context());
    let _current = tokio_context.enter();

    let spawner = Spawner {
        incoming,
        world: Arc::clone(world),
        client: WARM_UP_CLIENT,
        life: 0,
        tokio_context: Some(Arc::clone(&tokio_context)),
    };
    let thread = Arc::new(Thread::new(spawner));
    let entropy = Arc::new(SeededEntropy::new(WARM_UP_CLIENT.into()));
    let runtime = Runtime::new(Arc::new(clock), entropy, Arc::<Thread>::clone(&thread));
    let runtime = with_simulated_thread(runtime, thread);

    let backend = deployment.backend(WARM_UP_CLIENT, 0, &runtime);
    let world = Arc::clone(world);
    runtime.spawn(Box::pin(async move {
        // An error needs no report here, because the clients will get the same one.
        let _result = use_each_server(&*backend).await;
        world.state().commands.push_back(Command::Kill(WARM_UP_CLIENT));
    }));
    Some(machine)
}

async fn use_each_server(backend: &dyn LockBackend) -> Result<()> {
    let ttl = Ttl::new(Duration::from_secs(1))?;
    let ttl = backend.capabilities().longest_ttl().map_or(ttl, |longest| longest.min(ttl));

    let acquire_and_release = |key| async move {
        let request = AcquireRequest::new(LockKey::new(key)?, backend.runtime().lease_id(), ttl);
        poll_acquire(backend, &request, Timestamp::MAX).await?;
        backend.release(request.key(), request.id()).await
    };
    try_join_all(KEYS.map(acquire_and_release)).await?;

    backend.sign_off().await
}

impl Sim {
    /// Measures the warm-up in a trial run, and returns an upper bound in whole seconds. Returns
    /// zero if the servers need no warm-up, or never grant a lease.
    pub(crate) fn warm_up(&self) -> Duration {
        if !self.is_on_redis() {
            return Duration::ZERO;
        }

        let elapsed = Arc::new(OnceLock::new());
        let sim = Attempt::default().on(self.clone()).storm(Storm::default()).clients(1);
        let _run = sim.phases(Span::LONGEST, Duration::ZERO).run(|node| {
            let elapsed = Arc::clone(&elapsed);
            async move {
                if use_each_server(&*node.backend()).await.is_ok() {
                    elapsed.get_or_init(|| node.true_time().since(Timestamp::ORIGIN));
                }
            }
        });

        // With another seed it can take a little longer.
        elapsed.get().map_or(Duration::ZERO, |took| Duration::from_secs(took.as_secs() + 2))
    }
}

//! A new Redis grants nothing for a while after its first use. A service that is deployed finds
//! its servers past that time, so a process outside of the plan uses them before the clients start.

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

use super::{
    Attempt, Sim, Span, Storm,
    clock::LocalClock,
    machine::Machine,
    thread::Thread,
    world::{Order, Tasks, World},
};
use crate::execute::Incoming;

/// The number of that process. No client has it.
pub(super) const FIRST_USER: u32 = 1_001;

/// A key on each shard of a Cluster.
const KEYS: [&str; 3] = ["leasehold:first:1", "leasehold:first:2", "leasehold:first:3"];

/// Starts the first user and returns its machine, if the run has such servers.
pub(super) fn spawn(world: &Arc<World>, incoming: Incoming) -> Option<Machine> {
    let deployment = world.deployment.get()?;
    let clock = LocalClock::new(&world.truth, Timestamp::ORIGIN, 0);
    let machine = Machine::new(clock.clone(), &world.settings);
    let host = Arc::clone(machine.host());
    let _current = host.enter();
    let tasks = Tasks {
        incoming,
        world: Arc::clone(world),
        client: FIRST_USER,
        life: 0,
        host: Some(Arc::clone(&host)),
    };
    let thread = Arc::new(Thread::new(tasks));
    let entropy = Arc::new(SeededEntropy::new(FIRST_USER.into()));
    let runtime = Runtime::new(Arc::new(clock), entropy, Arc::<Thread>::clone(&thread));
    let runtime = with_simulated_thread(runtime, thread);
    let backend = deployment.backend(FIRST_USER, 0, &runtime);
    let world = Arc::clone(world);
    runtime.spawn(Box::pin(async move {
        let _the_clients_meet_the_same_error = use_each_server(&*backend).await;
        world.state().orders.push_back(Order::Kill(FIRST_USER));
    }));
    Some(machine)
}

async fn use_each_server(backend: &dyn LockBackend) -> Result<()> {
    let ttl = Ttl::new(Duration::from_secs(1))?;
    let ttl = backend.capabilities().longest_ttl().map_or(ttl, |longest| longest.min(ttl));
    let take = |key| async move {
        let request = AcquireRequest::new(LockKey::new(key)?, backend.runtime().lease_id(), ttl);
        poll_acquire(backend, &request, Timestamp::MAX).await?;
        backend.release(request.key(), request.id()).await
    };
    try_join_all(KEYS.map(take)).await?;
    backend.sign_off().await;
    Ok(())
}

impl Sim {
    /// A time by which the first user is done, in whole seconds. Zero if the servers grant at once,
    /// or never.
    pub(crate) fn warm_up(&self) -> Duration {
        if !self.is_on_redis() {
            return Duration::ZERO;
        }
        let done = Arc::new(OnceLock::new());
        let sim = self.clone().attempt(&Attempt::default()).storm(Storm::default()).clients(1);
        let _only_its_time_matters = sim.phases(Span::LONGEST, Duration::ZERO).run(|node| {
            let done = Arc::clone(&done);
            async move {
                if use_each_server(&*node.backend()).await.is_ok() {
                    done.get_or_init(|| node.true_time().since(Timestamp::ORIGIN));
                }
            }
        });
        // With another seed it can take a little longer.
        done.get().map_or(Duration::ZERO, |took| Duration::from_secs(took.as_secs() + 2))
    }
}

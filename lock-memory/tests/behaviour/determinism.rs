//! Tests that a seed determines the whole history, on any executor.

use std::{
    fmt::{Debug, Write as _},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{executor::LocalPool, future::BoxFuture, task::LocalSpawnExt};
use leasehold::{
    LockBackend, Mode, Ttl,
    backend::{Acquire, AcquireRequest},
};
use leasehold_memory::MemoryBackend;

use crate::support::*;

const WORKERS: usize = 8;
const ROUNDS: usize = 25;

type History = Arc<Mutex<String>>;

/// A random number below `bound`, from the backend's seed.
fn random_below(backend: &MemoryBackend, bound: u64) -> u64 {
    let mut bytes = [0; 8];
    backend.runtime().entropy().fill(&mut bytes);
    u64::from_le_bytes(bytes) % bound
}

async fn worker(backend: MemoryBackend, name: usize, history: History) {
    let runtime = backend.runtime();
    let record = |event: &(dyn Debug + Sync)| {
        writeln!(history.lock().unwrap(), "{} {name} {event:?}", runtime.now()).unwrap();
    };

    for _ in 0..ROUNDS {
        let key = key(["a", "b", "c"][usize::try_from(random_below(&backend, 3)).unwrap()]);
        let ttl = Ttl::new(Duration::from_millis(5 + random_below(&backend, 20))).unwrap();
        let request = AcquireRequest::new(key.clone(), runtime.lease_id(), ttl);
        let request = match random_below(&backend, 3) {
            0 => request.with_mode(Mode::READ, 1).unwrap(),
            1 => request.with_min_hold(Duration::from_millis(3)).unwrap(),
            _ => request,
        };
        let deadline = runtime.now() + Duration::from_millis(random_below(&backend, 40));

        record(&request);
        let outcome = backend.acquire(&request, deadline).await;
        record(&outcome);

        if let Ok(Acquire::Granted(_)) = outcome {
            // Some workers sleep past their lease's expiry.
            runtime.sleep(Duration::from_millis(random_below(&backend, 15))).await;
            record(&backend.release(&key, request.id()).await);
            record(&backend.inspect(&key).await);
        }
    }
}

/// Starts the workers with `spawn`. The returned future advances the clock and yields the history.
fn start_workload(
    seed: u64,
    mut spawn: impl FnMut(BoxFuture<'static, ()>),
) -> impl Future<Output = String> {
    let (backend, clock) = MemoryBackend::manual(seed);
    let history = History::default();
    for name in 0..WORKERS {
        spawn(Box::pin(worker(backend.clone(), name, Arc::clone(&history))));
    }

    async move {
        clock.advance(secs(10)).await;
        assert_eq!(clock.timers(), 0, "a worker is still waiting");
        history.lock().unwrap().clone()
    }
}

fn on_tokio(seed: u64) -> String {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    // Tasks that are spawned from outside would wait in another queue than those that yield.
    runtime.block_on(async { start_workload(seed, |task| drop(tokio::spawn(task))).await })
}

fn on_futures(seed: u64) -> String {
    let mut pool = LocalPool::new();
    let spawner = pool.spawner();
    let history = start_workload(seed, |task| spawner.spawn_local(task).unwrap());
    pool.run_until(history)
}

#[test]
fn same_seed_gives_same_history_on_every_executor() {
    let first = on_tokio(7);
    assert!(first.lines().count() > WORKERS * ROUNDS * 2, "the history is too short");
    assert!(first.contains("TimedOut"), "no request timed out");

    assert_eq!(first, on_tokio(7));
    assert_eq!(first, on_futures(7));
    assert_ne!(first, on_tokio(8), "another seed must change the history");
}

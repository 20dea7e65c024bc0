//! Tests `Locker` on a custom executor with a manual clock, without a tokio runtime.

use std::{
    cell::Cell,
    future::poll_fn,
    rc::Rc,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{
    executor::LocalPool,
    future::BoxFuture,
    task::{LocalSpawnExt as _, SpawnExt as _},
};
use leasehold::{LockRequest, Locker, Runtime, runtime::Spawn};
use leasehold_memory::MemoryBackend;

/// Collects spawned tasks until the test moves them to its `LocalPool`.
#[derive(Debug, Default)]
struct TaskQueue(Mutex<Vec<Task>>);

struct Task(BoxFuture<'static, ()>);

impl std::fmt::Debug for Task {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Task")
    }
}

impl Spawn for TaskQueue {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.lock().unwrap().push(Task(task));
    }
}

/// Lets four clients contend for one key, and returns the log of their grants.
fn run_workload(seed: u64) -> String {
    let queue = Arc::new(TaskQueue::default());
    let (runtime, clock) = Runtime::manual(seed);
    let runtime = runtime.with_spawner(Arc::<TaskQueue>::clone(&queue));
    let locker = Locker::new(MemoryBackend::with_runtime(runtime));
    let log = Arc::new(Mutex::new(String::new()));
    let mut pool = LocalPool::new();

    for client in 0..4 {
        let locker = locker.clone();
        let log = Arc::clone(&log);
        let work = async move {
            for _ in 0..5 {
                let request = locker.lock("k").ttl(Duration::from_secs(3)).keep_alive();
                let guard = request.wait_forever().await.unwrap();
                let token = guard.token();
                let id = guard.id();
                let now = locker.runtime().now();
                log.lock().unwrap().push_str(&format!("{client} {token} {id} {now}\n"));
                locker.runtime().sleep(Duration::from_secs(7)).await;
                assert!(guard.is_valid());
                guard.release().await.unwrap();
            }
        };
        pool.spawner().spawn_local(work).unwrap();
    }

    // Run until all tasks are idle, then jump to the next timer, for up to 200 s.
    loop {
        for Task(task) in std::mem::take(&mut *queue.0.lock().unwrap()) {
            pool.spawner().spawn(task).unwrap();
        }
        pool.run_until_stalled();
        if !queue.0.lock().unwrap().is_empty() {
            continue;
        }
        let Some(next) = clock.next_deadline().filter(|next| next.as_nanos() < 200_000_000_000)
        else {
            break;
        };
        clock.jump_to(next);
    }

    std::mem::take(&mut *log.lock().unwrap())
}

#[test]
fn same_seed_gives_identical_runs() {
    let first = run_workload(42);
    assert_eq!(first.lines().count(), 20, "{first}");
    assert_eq!(first, run_workload(42));
    assert_ne!(first, run_workload(43), "the seed decides the ids");
}

/// Each lease is released before its first timer is due.
#[test]
fn short_lived_leases_wake_background_tasks_only_once() {
    let polls = polls_after_each_lock::<20>(|locker| locker.lock("k").without_keep_alive());

    assert!(polls[0] > 0);
    assert_eq!(polls[1..], [0; 19]);
}

/// Only a lease whose jitter is the largest so far moves the next renewal forward.
#[test]
fn short_lived_renewed_leases_rarely_wake_background_tasks() {
    let polls = polls_after_each_lock::<1_000>(|locker| locker.lock("k"));

    assert!(polls[1..].iter().sum::<usize>() < 20, "{polls:?}");
}

fn polls_after_each_lock<const N: usize>(request: fn(&Locker) -> LockRequest) -> [usize; N] {
    let queue = Arc::new(TaskQueue::default());
    let runtime = Runtime::manual(1).0.with_spawner(Arc::<TaskQueue>::clone(&queue));
    let locker = Locker::new(MemoryBackend::with_runtime(runtime));
    let mut pool = LocalPool::new();
    let polls = Rc::new(Cell::new(0));

    [(); N].map(|()| {
        pool.run_until(async { request(&locker).await?.finish().await }).unwrap();
        for Task(mut task) in std::mem::take(&mut *queue.0.lock().unwrap()) {
            let polls = Rc::clone(&polls);
            let counted = poll_fn(move |context| {
                polls.set(polls.get() + 1);
                task.as_mut().poll(context)
            });
            pool.spawner().spawn_local(counted).unwrap();
        }
        pool.run_until_stalled();
        polls.take()
    })
}

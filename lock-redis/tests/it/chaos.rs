//! Tests mutual exclusion, token order, progress and cleanup while connections are killed and the
//! server is paused repeatedly.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold::{Guard, Locker, Runtime};

use crate::support::{RedisServer, defaults, process::Process, server::until};

const PROCESSES: u64 = 4;
const TASKS: u64 = 6;
const ROUNDS: usize = 60;
const GRANTS_PER_FAULT: usize = 40;

/// The state that one key protects. Leases last far longer than any task stays inside.
#[derive(Default)]
struct CriticalSection {
    readers: AtomicUsize,
    writers: AtomicUsize,
    last_writer_token: AtomicU64,
}

#[derive(Default)]
struct Workload {
    sections: [CriticalSection; 3],
    grants: AtomicUsize,
}

impl CriticalSection {
    async fn enter(&self, guard: &Guard, is_reader: bool) {
        let same_mode = if is_reader { &self.readers } else { &self.writers };
        let already_inside = same_mode.fetch_add(1, SeqCst);
        assert!(is_reader || already_inside == 0, "two writers");
        if !is_reader {
            let token = guard.token().get();
            let last_token = &self.last_writer_token;
            assert!(last_token.swap(token, SeqCst) < token, "the token did not increase");
        }

        tokio::task::yield_now().await;
        let other_mode = if is_reader { &self.writers } else { &self.readers };
        assert_eq!(other_mode.load(SeqCst), 0, "a writer beside a reader");
        same_mode.fetch_sub(1, SeqCst);
    }
}

/// Acquires the keys in turn. At random, the task takes a read lock, cancels its acquire, or drops
/// its guard instead of awaiting the release.
async fn run_task(workload: Arc<Workload>, locker: Locker, seed: u64) {
    let (seeded, _clock) = Runtime::manual(seed);
    let chance = |probability: f64| seeded.entropy().unit() < probability;

    for round in 0..ROUNDS {
        let index = round % workload.sections.len();
        let is_reader = chance(0.2);
        let key = format!("room:{index}");
        let request = if is_reader { locker.read(key) } else { locker.lock(key) };
        let mut waiting = Box::pin(request.wait_forever().acquire());

        if chance(0.2) {
            for _ in 0..round % 7 {
                if futures::poll!(&mut waiting).is_ready() {
                    break;
                }
                tokio::task::yield_now().await;
            }
            continue;
        }

        match waiting.await {
            Ok(guard) => {
                workload.sections[index].enter(&guard, is_reader).await;
                workload.grants.fetch_add(1, SeqCst);
                if chance(0.5) {
                    let _unknown = guard.release().await;
                }
            }
            Err(error) => assert!(error.is_retryable(), "{error:?}"),
        }
    }
}

fn run_process(process: &Process, workload: &Arc<Workload>, number: u64) {
    let locker = Locker::from_arc(Arc::clone(&process.backend), leasehold::Config::default());
    let tasks = (0..TASKS)
        .map(|task| run_task(Arc::clone(workload), locker.clone(), number * TASKS + task));

    process.run(async {
        futures::future::join_all(tasks).await;
        assert!(locker.shutdown(Duration::from_secs(20)).await.is_clean());
    });
}

/// Injects one fault after another, and waits for progress between them.
fn inject_faults(server: &RedisServer, workload: &Workload, is_done: impl Fn() -> bool) {
    for fault in 0.. {
        let before = workload.grants.load(SeqCst);
        until("more locks are granted", || {
            is_done() || workload.grants.load(SeqCst) >= before + GRANTS_PER_FAULT
        });
        if is_done() {
            return;
        }

        match fault % 3 {
            0 => drop(server.command(&["CLIENT", "KILL", "TYPE", "normal"])),
            1 => drop(server.command(&["CLIENT", "KILL", "TYPE", "pubsub"])),
            _ => {
                server.pause();
                #[allow(clippy::disallowed_methods, reason = "the length of the pause")]
                std::thread::sleep(Duration::from_millis(300));
                server.resume();
            }
        }
    }
}

#[test]
fn locks_stay_exclusive_and_make_progress_under_faults() {
    let server = RedisServer::start();
    let workload = Arc::new(Workload::default());

    std::thread::scope(|scope| {
        let processes: Vec<_> = (0..PROCESSES)
            .map(|number| {
                let process = Process::start(defaults(server.url()));
                let workload = &workload;
                scope.spawn(move || run_process(&process, workload, number))
            })
            .collect();
        inject_faults(&server, &workload, || {
            processes.iter().all(std::thread::ScopedJoinHandle::is_finished)
        });
    });

    assert!(workload.grants.load(SeqCst) > GRANTS_PER_FAULT * 3, "too few faults were injected");
    let queues: Vec<_> = server.names().into_iter().filter(|name| name.ends_with(":w")).collect();
    assert!(queues.is_empty(), "{queues:?}");
}

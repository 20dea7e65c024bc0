//! Connections break and the server stands still, again and again: nobody meets another under a
//! lock, tokens grow, everybody gets on, and nothing stays behind.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold::{Guard, Locker, Runtime};
use leasehold_redis::RedisBackend;

use crate::support::{RedisServer, defaults, process::Process, server::until};

const PROCESSES: u64 = 4;
const TASKS: u64 = 6;
const TURNS: usize = 60;
/// From one fault to the next.
const GRANTS: usize = 40;

/// What a key protects. Leases last far longer than anybody stays.
#[derive(Default)]
struct Room {
    readers: AtomicUsize,
    writers: AtomicUsize,
    newest_writer: AtomicU64,
}

#[derive(Default)]
struct House {
    rooms: [Room; 3],
    grants: AtomicUsize,
}

impl Room {
    async fn visit(&self, guard: &Guard<RedisBackend>, reads: bool) {
        let there = if reads { &self.readers } else { &self.writers };
        let alike = there.fetch_add(1, SeqCst);
        assert!(reads || alike == 0, "two writers");
        if !reads {
            let (token, newest) = (guard.token().get(), &self.newest_writer);
            assert!(newest.swap(token, SeqCst) < token, "a token went back");
        }
        tokio::task::yield_now().await;
        let others = if reads { &self.writers } else { &self.readers };
        assert_eq!(others.load(SeqCst), 0, "a writer beside a reader");
        there.fetch_sub(1, SeqCst);
    }
}

/// Some come to read, some give up on the way, and some let go without waiting for the answer.
async fn visit(house: Arc<House>, locker: Locker<RedisBackend>, seed: u64) {
    let (dice, _clock) = Runtime::manual(seed);
    let throw = |share: f64| dice.entropy().unit() < share;
    for turn in 0..TURNS {
        let (room, reads) = (turn % house.rooms.len(), throw(0.2));
        let key = format!("room:{room}");
        let request = if reads { locker.read(key) } else { locker.lock(key) };
        let mut waiting = Box::pin(request.wait_forever().acquire());
        if throw(0.2) {
            for _ in 0..turn % 7 {
                if futures::poll!(&mut waiting).is_ready() {
                    break;
                }
                tokio::task::yield_now().await;
            }
            continue;
        }
        match waiting.await {
            Ok(guard) => {
                house.rooms[room].visit(&guard, reads).await;
                house.grants.fetch_add(1, SeqCst);
                if throw(0.5) {
                    let _unknown = guard.release().await;
                }
            }
            Err(error) => assert!(error.is_retryable(), "{error:?}"),
        }
    }
}

fn live(process: &Process, house: &Arc<House>, number: u64) {
    let locker = Locker::from_arc(Arc::clone(&process.backend), leasehold::Config::default());
    let visitors =
        (0..TASKS).map(|task| visit(Arc::clone(house), locker.clone(), number * TASKS + task));
    process.run(async {
        futures::future::join_all(visitors).await;
        assert!(locker.shutdown(Duration::from_secs(20)).await.is_clean());
    });
}

/// One after the other, each once the last one is overcome.
fn faults(server: &RedisServer, house: &House, is_over: impl Fn() -> bool) {
    for fault in 0.. {
        let before = house.grants.load(SeqCst);
        until("they get on", || is_over() || house.grants.load(SeqCst) >= before + GRANTS);
        if is_over() {
            return;
        }
        match fault % 3 {
            0 => drop(server.command(&["CLIENT", "KILL", "TYPE", "normal"])),
            1 => drop(server.command(&["CLIENT", "KILL", "TYPE", "pubsub"])),
            _ => {
                server.pause();
                #[allow(clippy::disallowed_methods, reason = "for how long it stands still")]
                std::thread::sleep(Duration::from_millis(300));
                server.resume();
            }
        }
    }
}

#[test]
fn nobody_meets_another_and_everybody_gets_on() {
    let (server, house) = (RedisServer::start(), Arc::new(House::default()));
    std::thread::scope(|scope| {
        let processes: Vec<_> = (0..PROCESSES)
            .map(|number| {
                let process = Process::start(defaults(server.url()));
                let house = &house;
                scope.spawn(move || live(&process, house, number))
            })
            .collect();
        faults(&server, &house, || {
            processes.iter().all(std::thread::ScopedJoinHandle::is_finished)
        });
    });
    assert!(house.grants.load(SeqCst) > GRANTS * 3, "a fault of each kind at the least");
    let left: Vec<_> = server.names().into_iter().filter(|name| name.ends_with(":w")).collect();
    assert!(left.is_empty(), "{left:?}");
}

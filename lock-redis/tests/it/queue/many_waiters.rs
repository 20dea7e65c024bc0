//! Tests the cost of many waiters and of paused waiters, with the default settings.

use std::{
    future::poll_fn,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::{executor::block_on, future::join_all};
use leasehold::{Limit, LockBackend as _, Locker, Mode, backend::AcquireRequest};

use crate::support::{
    RedisServer, defaults, eventually, id, key, process::Process, server::until, ttl_ms,
};

const SECOND: Duration = Duration::from_secs(1);

async fn connect(server: &RedisServer) -> Locker {
    Locker::new(defaults(server.url()).connect().await.unwrap())
}

fn command_count(server: &RedisServer) -> u64 {
    server.info("stats", "total_commands_processed").unwrap().parse().unwrap()
}

fn queue_len(server: &RedisServer) -> usize {
    usize::try_from(server.command(&["HLEN", "lh:{k}:w"]).int() / 2).unwrap()
}

/// Queues `count` waiters, asserts that they cause few commands and wakeups, and returns their
/// indexes in the order of their grants.
async fn serve_waiters(count: usize, shared: bool) -> Vec<usize> {
    let server = RedisServer::start();
    let locker = connect(&server).await;
    let kept = locker.lock("other").ttl(SECOND * 5).keep_alive().await.unwrap();
    let first = locker.lock("k").ttl(SECOND * 600).await.unwrap();
    until("the client subscribes", || !server.command(&["PUBSUB", "CHANNELS"]).list().is_empty());

    let served = Arc::new(Mutex::new(Vec::new()));
    let mut waiters = Vec::new();
    let polls = Arc::new(AtomicUsize::new(0));
    for number in 0..count {
        let locker = locker.clone();
        let served = Arc::clone(&served);
        let mut waiter = Box::pin(async move {
            let request = if shared { locker.read("k") } else { locker.lock("k") };
            let guard = request.wait(SECOND * 600).await.unwrap();
            served.lock().unwrap().push((guard.token(), number));
            guard.finish().await.unwrap();
        });

        // The first poll queues the request on the connection, which fixes the waiters' order.
        assert!(futures::poll!(&mut waiter).is_pending());
        let polls = Arc::clone(&polls);
        waiters.push(tokio::spawn(poll_fn(move |context| {
            polls.fetch_add(1, SeqCst);
            waiter.as_mut().poll(context)
        })));
    }
    eventually("all waiters are queued", async || queue_len(&server) == count).await;

    // Wait for longer than the ticket TTL before measuring.
    locker.runtime().sleep(SECOND * 4).await;
    let started = locker.runtime().now();
    let before = command_count(&server);
    polls.store(0, SeqCst);
    locker.runtime().sleep(SECOND * 6).await;
    assert_eq!(polls.load(SeqCst), 0, "a task is woken while it waits");
    let rate = (command_count(&server) - before) as f64
        / locker.runtime().now().since(started).as_secs_f64();
    assert!(rate < 50.0, "{count} waiters send {rate} commands a second");

    first.finish().await.unwrap();
    join_all(waiters).await.into_iter().for_each(Result::unwrap);
    // A task is woken for its grant, and for the response to its release.
    assert!(polls.load(SeqCst) <= count * 4, "{polls:?} polls for {count} waiters");
    kept.finish().await.expect("the waiters caused the loss of a lease");

    let mut served = served.lock().unwrap().clone();
    served.sort_unstable();
    served.into_iter().map(|(_, number)| number).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn g6_thousand_waiters_are_served_fifo_at_constant_cost() {
    for shared in [false, true] {
        assert_eq!(serve_waiters(1_000, shared).await, (0..1_000).collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_waiters_are_served_without_lease_loss() {
    assert_eq!(serve_waiters(10_000, false).await, (0..10_000).collect::<Vec<_>>());
}

#[test]
fn g7_paused_waiters_delay_handoff_by_seconds_at_any_ttl() {
    let permit = Mode::Shared { limit: Limit::new(1).unwrap() };
    for (count, seconds, mode) in [
        (1, 3_600, Mode::Exclusive),
        (200, 3_600, Mode::Exclusive),
        (1, 30, Mode::Exclusive),
        (1, 3_600, permit),
    ] {
        let server = RedisServer::start();
        let locker = block_on(connect(&server));
        let first = block_on(locker.acquire("k")).unwrap();

        let paused = Process::start(defaults(server.url()));
        for _ in 0..count {
            let request = AcquireRequest::new(key("k"), id(), ttl_ms(seconds * 1_000));
            paused.spawn_acquire(&request.with_mode(mode, 1).unwrap(), SECOND * 600);
        }
        until("all waiters are queued", || {
            paused.run_for(SECOND / 2);
            queue_len(&server) == count
        });
        paused.run_for(SECOND / 2);

        block_on(first.finish()).unwrap();
        let started = paused.backend.runtime().now();
        let _next = block_on(locker.lock("k").wait(SECOND * 20)).unwrap();
        let took = paused.backend.runtime().now().since(started);
        assert!(took < Duration::from_millis(7_500), "{took:?} behind {count} with {seconds} s");
    }
}

//! Cases for abandoned or late-polled futures, exiting threads and racing threads. The tests of
//! Redis and PostgreSQL include this file, and `./test pauses` runs it with random pauses.

use std::{
    any::Any,
    cell::RefCell,
    sync::{
        Arc, Barrier,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use futures::{
    FutureExt as _, StreamExt as _, TryFutureExt as _,
    future::{BoxFuture, join_all, select},
    stream::FuturesUnordered,
};
use leasehold::{Backoff, Config, ErrorKind, KeyState, LockBackend, Locker, Result, timeout_at};
use tokio::{runtime::Handle, task::spawn_blocking};

const SECOND: Duration = Duration::from_secs(1);
/// Long enough for a leaked lease to outlast the test.
const TTL: Duration = Duration::from_secs(120);
const ROUNDS: u32 = 60;

/// Defines a test for each case. `$connect` returns a handle that keeps the server alive, and two
/// clients of that server.
macro_rules! enrol {
    ($connect:ident) => {
        cases::enrol!($connect:
            shutdown_ends_unpolled_requests_of_every_kind,
            shutdown_releases_grants_of_unpolled_requests,
            late_polls_still_receive_responses,
            guards_requests_and_lockers_can_drop_at_thread_exit,
            shutdown_racing_with_requests_is_clean,
            racing_threads_that_cancel_requests_never_share_a_key
        );
    };
    ($connect:ident: $($case:ident),+) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $case() {
            let (_server, clients) = $connect().await;
            cases::$case(clients).await;
        }
    )+};
}
pub(super) use enrol;

pub(super) type Clients = [Arc<dyn LockBackend>; 2];

/// A locker whose timeouts suit a busy machine.
fn lenient_locker(backend: &Arc<dyn LockBackend>) -> Locker {
    let config = Config::builder().ttl(TTL).op_timeout(SECOND * 5).build().unwrap();
    Locker::from_arc(Arc::clone(backend), config)
}

/// Panics with `what` unless `future` completes within half of the TTL.
async fn expect_in_time<T>(
    locker: &Locker,
    what: &str,
    future: impl Future<Output = T> + Send,
) -> T {
    let runtime = locker.runtime();
    timeout_at(runtime.clock(), runtime.now() + TTL / 2, future).await.expect(what)
}

async fn wait_for_state(locker: &Locker, key: &str, condition: fn(&KeyState) -> bool) {
    let watching = async {
        while !condition(&locker.inspect(key).await.unwrap()) {
            locker.runtime().sleep(SECOND / 100).await;
        }
    };
    expect_in_time(locker, key, watching).await;
}

fn is_unused(state: &KeyState) -> bool {
    *state == KeyState::default()
}

fn erased<'a, T: 'a>(
    request: impl Future<Output = Result<T>> + Send + 'a,
) -> BoxFuture<'a, Result<()>> {
    request.map_ok(drop).boxed()
}

pub(super) async fn shutdown_ends_unpolled_requests_of_every_kind(clients: Clients) {
    let [locker, other] = clients.each_ref().map(lenient_locker);
    let holder = other.lock("k").await.unwrap();
    let scope = locker.reentrant();
    let election = locker.election("k");
    let job = locker.job("k", TTL);

    let mut requests = FuturesUnordered::from_iter([
        erased(locker.lock("k").wait_forever()),
        erased(locker.read("k").wait_forever().with(async |_| ())),
        erased(locker.lock_all(["j", "k"]).wait_forever()),
        erased(locker.semaphore("k", 2).permits(1).wait_forever()),
        erased(job.once("1", async |_| Ok::<_, String>(()))),
        erased(election.run(|_| async {})),
        erased(scope.lock("k").wait_forever()),
        // These two wait outside of the queue.
        erased(scope.lock("k").wait_forever()),
        erased(locker.lock("k").wait_forever().backoff(Backoff::default())),
    ]);
    select(requests.next(), wait_for_state(&other, "k", |state| state.waiters.len() == 7).boxed())
        .await;
    assert_eq!(requests.len(), 9);

    let report = expect_in_time(&other, "the shutdown ends", locker.shutdown(TTL)).await;
    assert!(report.is_clean(), "{report:?}");
    holder.finish().await.unwrap();
    assert_eq!(other.inspect("k").await.unwrap(), KeyState::default());

    while let Some(result) = requests.next().await {
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Closed);
    }
}

pub(super) async fn shutdown_releases_grants_of_unpolled_requests(clients: Clients) {
    let [locker, other] = clients.each_ref().map(lenient_locker);
    let first = other.lock("a").await.unwrap();
    let _second = other.lock("b").await.unwrap();
    let once = other.lock("once").await.unwrap();
    let wait_for_waiter =
        |key| wait_for_state(&other, key, |state| !state.waiters.is_empty()).boxed();

    let mut with_hold = erased(locker.lock("once").min_hold(TTL).wait_forever());
    select(&mut with_hold, wait_for_waiter("once")).await;
    once.finish().await.unwrap();

    // This request acquires the first key, and holds it while it waits for the second.
    let mut both = erased(locker.lock_all(["a", "b"]).wait_forever());
    select(&mut both, wait_for_waiter("a")).await;
    first.finish().await.unwrap();
    select(&mut both, wait_for_waiter("b")).await;

    let report = expect_in_time(&other, "the shutdown ends", locker.shutdown(TTL)).await;
    assert!(report.is_clean(), "{report:?}");
    for (key, request) in [("once", with_hold), ("a", both)] {
        assert_eq!(other.inspect(key).await.unwrap(), KeyState::default(), "{key}");
        assert_eq!(request.await.unwrap_err().kind(), ErrorKind::Closed);
    }
}

/// Each poll comes after the default `op_timeout`, as in a stream whose consumer is slow.
pub(super) async fn late_polls_still_receive_responses(clients: Clients) {
    let locker = Locker::from_arc(Arc::clone(&clients[0]), Config::default());
    let _holder = lenient_locker(&clients[1]).lock("held").await.unwrap();
    let requests = [
        erased(locker.lock("free").ttl(TTL).fail_fast()),
        erased(locker.lock("held").wait(SECOND / 10)),
        erased(locker.lock("held").wait(SECOND / 10).backoff(Backoff::default())),
    ];

    let mut all = join_all(requests);
    let results = loop {
        match (&mut all).now_or_never() {
            Some(results) => break results,
            None => locker.runtime().sleep(SECOND * 13 / 10).await,
        }
    };

    assert!(results[0].is_ok(), "{results:?}");
    for result in &results[1..] {
        assert!(result.as_ref().unwrap_err().is_contended(), "{results:?}");
    }
}

/// A panic in the destructor of a thread-local aborts the process.
pub(super) async fn guards_requests_and_lockers_can_drop_at_thread_exit(clients: Clients) {
    thread_local! {
        static KEPT: RefCell<Vec<Box<dyn Any>>> = RefCell::default();
    }
    let [locker, other] = clients.map(|backend| lenient_locker(&backend));
    let holder = other.lock("held").await.unwrap();
    let watcher = other.clone();
    let tokio = Handle::current();

    // `KEPT` is initialized before tokio's thread-local, so it is destroyed after it.
    let thread = thread::spawn(move || {
        KEPT.with_borrow_mut(|kept| {
            tokio.block_on(async {
                kept.push(Box::new(locker.lock("one").keep_alive().await.unwrap()));
                kept.push(Box::new(locker.lock_all(["a", "b"]).await.unwrap()));

                let mut waiting = locker.lock("held").wait_forever();
                let wait_for_waiter =
                    wait_for_state(&watcher, "held", |state| !state.waiters.is_empty());
                select(&mut waiting, wait_for_waiter.boxed()).await;
                kept.push(Box::new(waiting));

                let mut just_sent = locker.lock("held").wait_forever();
                assert!((&mut just_sent).now_or_never().is_none());
                kept.push(Box::new(just_sent));
            });
            kept.push(Box::new(locker));
        });
    });
    spawn_blocking(|| thread.join().unwrap()).await.unwrap();

    holder.finish().await.unwrap();
    for key in ["one", "a", "b", "held"] {
        wait_for_state(&other, key, is_unused).await;
    }
}

pub(super) async fn shutdown_racing_with_requests_is_clean(clients: Clients) {
    let other = lenient_locker(&clients[1]);
    other.with("k", async |_| ()).await.unwrap();

    for round in 0..ROUNDS {
        let locker = lenient_locker(&clients[0]);
        let is_shut_down = AtomicBool::new(false);

        let acquiring = async {
            while !is_shut_down.load(SeqCst) {
                match locker.lock("k").await {
                    Ok(guard) => assert_eq!(guard.loss(), None),
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Closed),
                }
                thread::yield_now();
            }
        };

        let shutdown = async {
            locker.runtime().sleep(SECOND / 4_000 * round).await;
            let report = locker.shutdown(TTL).await;
            is_shut_down.store(true, SeqCst);
            assert!(report.is_clean(), "{report:?}");
            assert_eq!(other.inspect("k").await.unwrap(), KeyState::default());
        };

        race([acquiring.boxed(), shutdown.boxed()]);
    }
}

pub(super) async fn racing_threads_that_cancel_requests_never_share_a_key(clients: Clients) {
    let [locker, other] = clients.each_ref().map(lenient_locker);
    let last_token = &AtomicU64::new(0);

    race([&locker, &locker, &other].map(|locker| {
        let working = async move {
            for round in 0..ROUNDS / 3 {
                select(locker.lock("k"), locker.runtime().sleep(SECOND / 4_000 * round)).await;

                let guard = locker.lock("k").wait(TTL / 2).keep_alive().await.unwrap();
                let token = guard.token().get();
                assert!(last_token.swap(token, SeqCst) < token);
                locker.runtime().sleep(SECOND / 1_000).await;
                assert_eq!(last_token.load(SeqCst), token);
                if round % 2 == 0 {
                    guard.finish().await.unwrap();
                }
            }
        };
        working.boxed()
    }));
    wait_for_state(&other, "k", is_unused).await;
}

/// Runs each future on its own thread, and starts them simultaneously.
pub(super) fn race<const N: usize>(futures: [BoxFuture<'_, ()>; N]) {
    let tokio = Handle::current();
    let start = Barrier::new(N);
    thread::scope(|scope| {
        for future in futures {
            scope.spawn(|| {
                start.wait();
                tokio.block_on(future);
            });
        }
    });
}

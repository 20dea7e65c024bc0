//! Futures that are left or polled late, threads that end, and threads that race. The tests of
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
/// A lease that is left behind outlasts the test.
const TTL: Duration = Duration::from_secs(120);
const ROUNDS: u32 = 60;

/// Makes a test of each case. `$connect` returns what keeps a server alive, and two clients of it.
macro_rules! enrol {
    ($connect:ident) => {
        cases::enrol!($connect:
            a_shutdown_ends_requests_of_every_kind_that_nobody_polls,
            a_shutdown_gives_back_grants_that_nobody_has_received,
            a_caller_that_polls_late_gets_the_answers,
            guards_requests_and_lockers_can_be_dropped_while_their_thread_ends,
            a_shutdown_beside_requests_is_clean_and_leaves_nothing,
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
fn patient(backend: &Arc<dyn LockBackend>) -> Locker {
    let config = Config::builder().ttl(TTL).op_timeout(SECOND * 5).build().unwrap();
    Locker::from_arc(Arc::clone(backend), config)
}

/// The answer must come within half of the ttl.
async fn soon<T>(locker: &Locker, what: &str, future: impl Future<Output = T> + Send) -> T {
    let runtime = locker.runtime();
    timeout_at(runtime.clock(), runtime.now() + TTL / 2, future).await.expect(what)
}

async fn until(locker: &Locker, key: &str, is_so: fn(&KeyState) -> bool) {
    let watching = async {
        while !is_so(&locker.inspect(key).await.unwrap()) {
            locker.runtime().sleep(SECOND / 100).await;
        }
    };
    soon(locker, key, watching).await;
}

fn is_unused(state: &KeyState) -> bool {
    *state == KeyState::default()
}

fn erased<'a, T: 'a>(
    request: impl Future<Output = Result<T>> + Send + 'a,
) -> BoxFuture<'a, Result<()>> {
    request.map_ok(drop).boxed()
}

pub(super) async fn a_shutdown_ends_requests_of_every_kind_that_nobody_polls(clients: Clients) {
    let [locker, other] = clients.each_ref().map(patient);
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
    select(requests.next(), until(&other, "k", |state| state.waiters.len() == 7).boxed()).await;
    assert_eq!(requests.len(), 9);

    let report = soon(&other, "the shutdown ends", locker.shutdown(TTL)).await;
    assert!(report.is_clean(), "{report:?}");
    holder.finish().await.unwrap();
    assert_eq!(other.inspect("k").await.unwrap(), KeyState::default());

    while let Some(answer) = requests.next().await {
        assert_eq!(answer.unwrap_err().kind(), ErrorKind::Closed);
    }
}

pub(super) async fn a_shutdown_gives_back_grants_that_nobody_has_received(clients: Clients) {
    let [locker, other] = clients.each_ref().map(patient);
    let first = other.lock("a").await.unwrap();
    let _second = other.lock("b").await.unwrap();
    let once = other.lock("once").await.unwrap();
    let queued = |key| until(&other, key, |state| !state.waiters.is_empty()).boxed();

    let mut with_hold = erased(locker.lock("once").min_hold(TTL).wait_forever());
    select(&mut with_hold, queued("once")).await;
    once.finish().await.unwrap();

    // It gets the first key, and keeps it while it waits for the second.
    let mut both = erased(locker.lock_all(["a", "b"]).wait_forever());
    select(&mut both, queued("a")).await;
    first.finish().await.unwrap();
    select(&mut both, queued("b")).await;

    let report = soon(&other, "the shutdown ends", locker.shutdown(TTL)).await;
    assert!(report.is_clean(), "{report:?}");
    for (key, request) in [("once", with_hold), ("a", both)] {
        assert_eq!(other.inspect(key).await.unwrap(), KeyState::default(), "{key}");
        assert_eq!(request.await.unwrap_err().kind(), ErrorKind::Closed);
    }
}

/// Each poll comes after the default `op_timeout`, as in a stream whose consumer is slow.
pub(super) async fn a_caller_that_polls_late_gets_the_answers(clients: Clients) {
    let locker = Locker::from_arc(Arc::clone(&clients[0]), Config::default());
    let _holder = patient(&clients[1]).lock("held").await.unwrap();
    let requests = [
        erased(locker.lock("free").ttl(TTL).fail_fast()),
        erased(locker.lock("held").wait(SECOND / 10)),
        erased(locker.lock("held").wait(SECOND / 10).backoff(Backoff::default())),
    ];

    let mut all = join_all(requests);
    let answers = loop {
        match (&mut all).now_or_never() {
            Some(answers) => break answers,
            None => locker.runtime().sleep(SECOND * 13 / 10).await,
        }
    };

    assert!(answers[0].is_ok(), "{answers:?}");
    for answer in &answers[1..] {
        assert!(answer.as_ref().unwrap_err().is_contended(), "{answers:?}");
    }
}

/// A panic in the destructor of a thread-local aborts the process.
pub(super) async fn guards_requests_and_lockers_can_be_dropped_while_their_thread_ends(
    clients: Clients,
) {
    thread_local! {
        static KEPT: RefCell<Vec<Box<dyn Any>>> = RefCell::default();
    }
    let [locker, other] = clients.map(|backend| patient(&backend));
    let holder = other.lock("held").await.unwrap();
    let watcher = other.clone();
    let tokio = Handle::current();

    // The thread uses `KEPT` before tokio's thread-local, so that is destroyed first.
    let thread = thread::spawn(move || {
        KEPT.with_borrow_mut(|kept| {
            tokio.block_on(async {
                kept.push(Box::new(locker.lock("one").keep_alive().await.unwrap()));
                kept.push(Box::new(locker.lock_all(["a", "b"]).await.unwrap()));

                let mut waiting = locker.lock("held").wait_forever();
                let queued = until(&watcher, "held", |state| !state.waiters.is_empty());
                select(&mut waiting, queued.boxed()).await;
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
        until(&other, key, is_unused).await;
    }
}

pub(super) async fn a_shutdown_beside_requests_is_clean_and_leaves_nothing(clients: Clients) {
    let other = patient(&clients[1]);
    other.with("k", async |_| ()).await.unwrap();

    for round in 0..ROUNDS {
        let locker = patient(&clients[0]);
        let has_ended = AtomicBool::new(false);
        let asking = async {
            while !has_ended.load(SeqCst) {
                match locker.lock("k").await {
                    Ok(guard) => assert_eq!(guard.loss(), None),
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Closed),
                }
                thread::yield_now();
            }
        };
        let closing = async {
            locker.runtime().sleep(SECOND / 4_000 * round).await;
            let report = locker.shutdown(TTL).await;
            has_ended.store(true, SeqCst);
            assert!(report.is_clean(), "{report:?}");
            assert_eq!(other.inspect("k").await.unwrap(), KeyState::default());
        };
        race([asking.boxed(), closing.boxed()]);
    }
}

pub(super) async fn racing_threads_that_cancel_requests_never_share_a_key(clients: Clients) {
    let [locker, other] = clients.each_ref().map(patient);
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
    until(&other, "k", is_unused).await;
}

/// Runs each future on a thread of its own. All begin at the same moment.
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

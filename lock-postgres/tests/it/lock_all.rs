//! Tests what `lock_all` costs the server, compared with nested locks.

use std::time::Duration;

use leasehold::{
    Config, LockBackend as _, Locker,
    backend::{AcquireRequest, TryAcquire},
};

use crate::support::{
    CPU_HEAVY, Database, LONG, RUNTIME, SECOND, connect, expect_granted, request, wait_for_waiters,
};

const WAIT: Duration = Duration::from_millis(1_500);

async fn lenient_locker(url: String) -> Locker {
    let config = Config::builder().op_timeout(SECOND * 5).build().unwrap();
    Locker::with_config(connect(url).await, config)
}

/// Returns the operations of `lock_all` and of nested locks that time out behind `waiters` others.
async fn operations_behind(waiters: usize) -> [usize; 2] {
    let database = Database::new();
    let backend = connect(database.url()).await;
    let others = Locker::new(backend.clone());
    let holder = others.lock("hot").wait(LONG).await.unwrap();
    let waiting = (0..waiters).map(|_| tokio::spawn(others.lock("hot").wait_forever()));
    let waiting: Vec<_> = waiting.collect();
    wait_for_waiters(&backend, holder.key(), waiters).await;

    let relay = database.relay();
    let locker = lenient_locker(relay.url()).await;
    let before = relay.operations();
    assert!(locker.lock_all(["account", "hot"]).wait(WAIT).await.unwrap_err().is_contended());
    let set = relay.operations() - before;

    let before = relay.operations();
    let inner = locker.with("account", |_| locker.lock("hot").wait(WAIT)).await.unwrap();
    assert!(inner.unwrap_err().is_contended());
    let nested = relay.operations() - before;

    waiting.iter().for_each(tokio::task::JoinHandle::abort);
    [set, nested]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_all_costs_at_most_twice_as_much_as_nested_locks() {
    let _exclusive = CPU_HEAVY.lock().await;
    let [behind_few, _] = operations_behind(10).await;
    let [set, nested] = operations_behind(1_000).await;
    println!("{set}, nested {nested}, behind 10 {behind_few}");

    assert!(set <= 2 * nested, "{set} operations, and nested {nested}");
    assert!(set <= behind_few, "{set} operations, and behind 10 {behind_few}");
}

/// The set checks the age of the holder from time to time, which nested locks don't.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_all_costs_at_most_twice_as_much_in_a_moving_queue() {
    let _exclusive = CPU_HEAVY.lock().await;
    let database = Database::new();
    let backend = connect(database.url()).await;
    let others = lenient_locker(database.url()).await;
    let first = others.lock("hot").wait(LONG).await.unwrap();
    let take_turn = |_| others.lock("hot").wait_forever().with(|_| RUNTIME.sleep(SECOND / 10));
    let turns: Vec<_> = (0..1_000).map(take_turn).map(tokio::spawn).collect();
    wait_for_waiters(&backend, first.key(), turns.len()).await;
    drop(first);

    let relays = [database.relay(), database.relay()];
    let [sets, nests] =
        [lenient_locker(relays[0].url()).await, lenient_locker(relays[1].url()).await];
    let before = relays.each_ref().map(|relay| relay.operations());
    let (set, nested) =
        tokio::join!(sets.lock_all(["a", "hot"]), nests.with("b", |_| nests.lock("hot")));
    assert!(set.unwrap_err().is_contended() && nested.unwrap().unwrap_err().is_contended());
    turns.iter().for_each(tokio::task::JoinHandle::abort);

    let [set, nested] = [0, 1].map(|index| relays[index].operations() - before[index]);
    println!("{set}, nested {nested}");
    assert!(set <= 2 * nested, "{set} operations, and nested {nested}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_all_takes_free_keys_in_one_operation() {
    let relay = Database::new().relay();
    let locker = lenient_locker(relay.url()).await;

    let before = relay.operations();
    let _set = locker.lock_all(["a", "b", "c"]).await.unwrap();
    assert_eq!(relay.operations() - before, 1);
}

/// `lock_all` needs this age to recognize a long holder without waiting.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_try_reports_the_age_of_the_holder() {
    let locker = lenient_locker(Database::new().url()).await;
    let began = RUNTIME.now();
    let _holder = locker.acquire("k").await.unwrap();

    let error = locker.lock("k").fail_fast().await.unwrap_err();
    assert!(error.held().unwrap().held_for.unwrap() <= RUNTIME.now().since(began));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_try_on_several_keys_reports_the_blocking_holder() {
    let backend = connect(Database::new().url()).await;
    let held = request("m", LONG);
    expect_granted(&backend, &held).await;

    for free in ["a", "z"] {
        let free = request(free, LONG);
        let keys = [held.key().clone(), free.key().clone()];
        let both = AcquireRequest::for_keys(keys, free.id(), free.ttl()).unwrap();
        let TryAcquire::Held(contention) = backend.try_acquire(&both).await.unwrap() else {
            panic!("{both:?} was granted");
        };
        assert!(contention.held_for.is_some(), "{both:?}: {contention:?}");
    }
}

//! Compares `lock_all` with nested locks under load, by counting completions and backend calls.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use leasehold::{Locker, Result};
use leasehold_memory::MemoryBackend;

use crate::support::{Faults, manual_locker, ms, secs, spawn};

/// The default wait of a request.
const WAIT: Duration = secs(10);

/// A way to lock several keys.
#[derive(Clone, Copy, Debug)]
enum Method {
    LockAll,
    Nested,
}

/// Holds `keys` for `work`. The wait for all of them is limited to `wait`.
async fn work_under(
    locker: &Locker,
    method: Method,
    keys: &BTreeSet<String>,
    wait: Duration,
    work: Duration,
) -> Result<()> {
    let runtime = locker.runtime();
    if let Method::LockAll = method {
        return locker.lock_all(keys).wait(wait).with(|_| runtime.sleep(work)).await;
    }

    let deadline = runtime.now() + wait;
    let mut guards = Vec::new();
    for key in keys {
        guards.push(locker.lock(key).wait(deadline.since(runtime.now())).await?);
    }
    runtime.sleep(work).await;
    join_all(guards.into_iter().map(|guard| guard.finish())).await.into_iter().collect()
}

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    completed: u32,
    failed: u32,
}

impl FromIterator<Result<()>> for Tally {
    fn from_iter<I: IntoIterator<Item = Result<()>>>(results: I) -> Self {
        results.into_iter().fold(Self::default(), |tally, result| match result {
            Ok(()) => Self { completed: tally.completed + 1, ..tally },
            Err(_) => Self { failed: tally.failed + 1, ..tally },
        })
    }
}

/// Locks `size` random keys of 50 for 100 to 300 ms, in a loop.
async fn lock_random_keys(
    locker: Locker,
    method: Method,
    size: usize,
    duration: Duration,
) -> Vec<Result<()>> {
    let runtime = locker.runtime();
    let end = runtime.now() + duration;

    let mut results = Vec::new();
    while runtime.now() < end {
        let mut keys = BTreeSet::new();
        while keys.len() < size {
            keys.insert(format!("key:{:02}", (runtime.entropy().unit() * 50.0).floor()));
        }
        let work = ms(100) + ms(200).mul_f64(runtime.entropy().unit());
        results.push(work_under(&locker, method, &keys, WAIT, work).await);
    }
    results
}

/// Runs one task that locks 20 keys beside 20 tasks that lock 2. Returns the tallies in that order.
async fn large_among_small(locker: Locker, method: Method, duration: Duration) -> [Tally; 2] {
    let task = |size| spawn(lock_random_keys(locker.clone(), method, size, duration));
    let small: Vec<_> = (0..20).map(|_| task(2)).collect();
    let large = task(20).await.unwrap();

    let small = join_all(small).await.into_iter().flat_map(|results| results.unwrap());
    [Tally::from_iter(large), small.collect()]
}

/// Sends 60 requests per second for 20 s. Each locks `shop` and the key that `other_key` returns
/// for its number, and works for 100 ms. Counts the requests that end in the last 10 s.
async fn overload(locker: Locker, method: Method, other_key: fn(u32) -> String) -> Tally {
    let began = locker.runtime().now();
    let requests = (0..1_200).map(|number| {
        let locker = locker.clone();
        spawn(async move {
            locker.runtime().sleep_until(began + secs(1) * number / 60).await;
            let keys = BTreeSet::from(["shop".to_owned(), other_key(number)]);
            let result = work_under(&locker, method, &keys, WAIT, ms(100)).await;
            (secs(10)..secs(20)).contains(&locker.runtime().now().since(began)).then_some(result)
        })
    });

    join_all(requests).await.into_iter().filter_map(|result| result.unwrap()).collect()
}

/// Runs a workload for at most `duration` on a new backend with a virtual clock.
async fn run<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    seed: u64,
    duration: Duration,
    workload: impl FnOnce(Locker) -> F,
) -> T {
    let (backend, clock) = MemoryBackend::manual(seed);
    let running = spawn(workload(Locker::new(backend)));
    clock.advance(duration).await;

    assert!(running.is_finished());
    running.await.unwrap()
}

#[tokio::test]
async fn large_and_small_sets_keep_up_with_nested_locks() {
    let tallies =
        |method| run(1, secs(140), move |locker| large_among_small(locker, method, secs(120)));
    let sets = tallies(Method::LockAll).await;
    let nested = tallies(Method::Nested).await;
    println!("{sets:?}, and nested {nested:?}");

    for (sets, nested) in sets.into_iter().zip(nested) {
        assert_eq!(sets.failed, 0, "{sets:?}");
        assert!(sets.completed * 10 >= nested.completed * 9, "{sets:?}, and nested {nested:?}");
    }
}

#[tokio::test]
async fn lock_all_keeps_up_with_nested_locks_on_an_overloaded_key() {
    let other_keys: [fn(u32) -> String; 3] = [
        |number| format!("account:{number}"),
        |number| format!("account:{}", number % 50),
        |number| format!("user:{number}"),
    ];

    for other_key in other_keys {
        let tally = |method| run(1, secs(40), move |locker| overload(locker, method, other_key));
        let sets = tally(Method::LockAll).await;
        let nested = tally(Method::Nested).await;
        println!("{sets:?}, and nested {nested:?}");

        assert!(nested.completed >= 90, "{nested:?}");
        assert!(sets.completed * 10 >= nested.completed * 9, "{sets:?}, and nested {nested:?}");
    }
}

/// Counts the backend calls of a request that times out behind `waiters` other requests.
async fn calls_behind(waiters: usize, method: Method) -> usize {
    let (locker, faults, clock) = manual_locker();
    let _holder = locker.acquire("hot").await.unwrap();
    let _waiters: Vec<_> = (0..waiters).map(|_| spawn(locker.lock("hot"))).collect();
    clock.settle().await;

    let before = faults.calls();
    let keys = BTreeSet::from(["account", "hot"].map(str::to_owned));
    let request = work_under(&locker, method, &keys, ms(1_500), ms(0));
    let (result, ()) = tokio::join!(request, clock.advance(secs(2)));

    assert_eq!(result.unwrap_err().key().unwrap().as_str(), "hot");
    assert_eq!(Faults::count(&faults.inspections), 0, "the request has read a queue");
    faults.calls() - before + Faults::count(&faults.summaries)
}

#[tokio::test]
async fn lock_all_makes_at_most_twice_the_calls_of_nested_locks() {
    let calls = calls_behind(1_000, Method::LockAll).await;
    let nested = calls_behind(1_000, Method::Nested).await;

    assert!(calls <= 2 * nested, "{calls} calls, and nested {nested}");
    assert_eq!(calls, calls_behind(10, Method::LockAll).await);
}

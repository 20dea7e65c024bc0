//! A large history of a real server: tens of clients over several connections, short leases. It is
//! accepted, and the same data are refused with one wrong token, one wrong outcome, and if leases
//! were a fraction of a millisecond shorter than they are said to be.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use leasehold::{
    FencingToken, LockBackend, LockKey, Runtime, Ttl,
    backend::{Acquire, AcquireRequest, TryAcquire},
};
use leasehold_testkit::{
    check::lock::{Options, Verdict, check},
    history::{Call, History, Operation, Outcome},
    model::lock::Slack,
    record::{Recorder, Recording},
    report::Evidence,
};

use crate::support::{self, RedisServer, without_recovery};

const OPERATIONS: usize = 8_000;
const CLIENTS: usize = 32;
const CONNECTIONS: usize = 4;
const KEYS: usize = 4;
const TTL: Duration = Duration::from_millis(20);

/// The scripts compare microseconds, so this is our own slack: a microsecond, and what one
/// machine's two clocks may differ by in rate. Nothing else.
const SLACK: Slack = Slack { rate_ppm: 500, jitter_ns: 0, resolution_ns: 1_000 };

/// So much shorter, and leases no longer explain what was read of them (100 µs was enough on a busy
/// machine, 20 µs not).
const SHORTER: Duration = Duration::from_micros(500);

/// What all clients share.
struct Load {
    recording: Recording,
    operations: AtomicUsize,
}

impl Load {
    async fn count<T>(&self, call: impl Future<Output = leasehold::Result<T>>) -> T {
        self.operations.fetch_add(1, Ordering::Relaxed);
        call.await.unwrap()
    }

    async fn is_held(
        &self,
        backend: &impl LockBackend,
        key: &LockKey,
        token: FencingToken,
    ) -> bool {
        let state = self.count(backend.inspect(key)).await;
        state.leases.iter().any(|lease| lease.token == token)
    }

    /// A client that asks, looks, extends and gives back, again and again; every third lease runs
    /// out.
    async fn client(&self, number: usize, backend: Arc<dyn LockBackend>) {
        let backend = Recorder::over(backend, self.recording.clone(), format!("c{number}"));
        let runtime = backend.runtime().clone();
        let (key, ttl) =
            (support::key(&format!("large:{}", number % KEYS)), Ttl::new(TTL).unwrap());
        let mut round = number;
        while self.operations.load(Ordering::Relaxed) < OPERATIONS {
            round += 1;
            let request = AcquireRequest::new(key.clone(), runtime.lease_id(), ttl);
            let granted = if round.is_multiple_of(4) {
                let waiting = backend.acquire(&request, runtime.now() + TTL * 50);
                match self.count(waiting).await {
                    Acquire::Granted(grant) => Some(grant.token),
                    Acquire::TimedOut(_) => None,
                }
            } else {
                match self.count(backend.try_acquire(&request)).await {
                    TryAcquire::Granted(grant) => Some(grant.token),
                    TryAcquire::Held(_) => None,
                }
            };
            self.count(backend.inspect(&key)).await;
            if let (Some(token), true) = (granted, round.is_multiple_of(3)) {
                runtime.sleep(TTL - Duration::from_millis(1)).await;
                // Every other time up to its end, which shows how long it lasts however busy the
                // machine is.
                while self.is_held(&backend, &key, token).await && round.is_multiple_of(2) {}
                let _lost = self.count(backend.extend(&key, request.id(), ttl)).await;
                // Over for certain, by whichever clock.
                runtime.sleep(TTL + Duration::from_millis(1)).await;
            } else if granted.is_some() {
                let _lost = self.count(backend.extend(&key, request.id(), ttl)).await;
            }
            if granted.is_some() {
                self.count(backend.release(&key, request.id())).await;
            }
        }
    }
}

async fn record() -> History {
    let server = RedisServer::start();
    let runtime = Runtime::tokio();
    let load = Load { recording: Recording::new(&runtime), operations: AtomicUsize::new(0) };
    let mut connections: Vec<Arc<dyn LockBackend>> = Vec::new();
    for _ in 0..CONNECTIONS {
        let connecting = without_recovery(&server).runtime(runtime.clone()).connect();
        connections.push(Arc::new(connecting.await.unwrap()));
    }
    let client = |number| load.client(number, Arc::clone(&connections[number % CONNECTIONS]));
    join_all((0..CLIENTS).map(client)).await;
    load.recording.history()
}

fn verdict(history: &History) -> Verdict {
    check(history, &Options { slack: SLACK, ..Options::default() }).verdict
}

/// The first operation, once the load is under way, whose outcome this changes; with its change.
///
/// Not at the end: to refuse a history for good, everything up to the contradiction is searched for
/// grants that nobody saw, which takes many times as long as to accept it. And on the key that is
/// checked first.
fn corrupted(history: &History, change: fn(&Outcome) -> Option<Outcome>) -> History {
    let late = &history.operations()[history.len() / 50..];
    let of = |op: &Operation| op.outcome().and_then(change).map(|outcome| (op.id, outcome));
    let first = support::key("large:0");
    let (id, wrong) =
        late.iter().filter(|op| *op.call.keys()[0] == *first.as_str()).find_map(of).unwrap();
    history.map(|op| {
        if let (true, Some((_, outcome))) = (op.id == id, &mut op.returned) {
            *outcome = wrong.clone();
        }
    })
}

/// As if leases were this much shorter than what was asked for.
fn shortened(history: &History, by: Duration) -> History {
    let by = u64::try_from(by.as_nanos()).unwrap();
    history.map(|op| {
        match &mut op.call {
            Call::TryAcquire(request) | Call::Acquire { request, .. } => request.ttl_ns -= by,
            Call::Extend { ttl_ns, .. } => *ttl_ns -= by,
            _ => {}
        }
        if let Some((_, Outcome::Granted { ttl_ns, .. })) = &mut op.returned {
            *ttl_ns -= by;
        }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_history_is_accepted_and_refused_once_it_is_wrong() {
    let history = record().await;
    let evidence = Evidence::of(&history);
    assert!(history.len() >= OPERATIONS, "{evidence}");
    assert!(!evidence.is_vacuous(), "{evidence}");
    assert_eq!(verdict(&history), Verdict::Ok, "{evidence}");
    assert!(verdict(&shortened(&history, SHORTER)).is_violation());
    let old_token = corrupted(&history, |outcome| match outcome {
        Outcome::Granted { ttl_ns, .. } => Some(Outcome::Granted { token: 1, ttl_ns: *ttl_ns }),
        _ => None,
    });
    assert!(verdict(&old_token).is_violation());
    // Not the other way: a busy machine can let any lease run out.
    let released = corrupted(&history, |outcome| match outcome {
        Outcome::NotHeld => Some(Outcome::Released),
        _ => None,
    });
    assert!(verdict(&released).is_violation());
}

//! Checks a large history of many clients with short leases. The checker must accept it, and must
//! reject copies with one wrong token, one wrong outcome, or slightly shorter TTLs.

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
use leasehold_testkit::history::{
    Call, Evidence, History, Operation, Options, Outcome, Recorder, Recording, Slack, Verdict,
    check,
};

use crate::support::{self, RedisServer, without_recovery};

const OPERATIONS: usize = 8_000;
const CLIENTS: usize = 32;
const CONNECTIONS: usize = 4;
const KEYS: usize = 4;
const TTL: Duration = Duration::from_millis(20);

/// Allows only for the scripts' resolution of 1 µs, and for drift between one machine's two clocks.
const SLACK: Slack = Slack { rate_ppm: 500, jitter_ns: 0, resolution_ns: 1_000 };

/// TTLs that are this much shorter contradict the recorded reads. On a busy machine, 100 µs was
/// enough for that, and 20 µs was not.
const TTL_ERROR: Duration = Duration::from_micros(500);

/// The state that all clients share.
struct Workload {
    recording: Recording,
    operations: AtomicUsize,
}

impl Workload {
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

    /// Keeps acquiring, inspecting, extending and releasing one key. Every third lease expires.
    async fn client(&self, number: usize, backend: Arc<dyn LockBackend>) {
        let backend = Recorder::over(backend, self.recording.clone(), format!("c{number}"));
        let runtime = backend.runtime().clone();
        let key = support::key(&format!("large:{}", number % KEYS));
        let ttl = Ttl::new(TTL).unwrap();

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
                // In every other round, poll until the lease expires. That records its length even
                // on a busy machine.
                while self.is_held(&backend, &key, token).await && round.is_multiple_of(2) {}
                let _lost = self.count(backend.extend(&key, request.id(), ttl)).await;
                // After this sleep, the lease has expired on both clocks.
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
    let workload =
        Workload { recording: Recording::new(&runtime), operations: AtomicUsize::new(0) };

    let mut connections: Vec<Arc<dyn LockBackend>> = Vec::new();
    for _ in 0..CONNECTIONS {
        let connecting = without_recovery(&server).runtime(runtime.clone()).connect();
        connections.push(Arc::new(connecting.await.unwrap()));
    }

    let client = |number| workload.client(number, Arc::clone(&connections[number % CONNECTIONS]));
    join_all((0..CLIENTS).map(client)).await;
    workload.recording.history()
}

fn verdict(history: &History) -> Verdict {
    check(history, &Options { slack: SLACK, ..Options::default() }).verdict
}

/// Returns a copy of the history with the first outcome that `change` applies to replaced.
///
/// The operation is near the start, and on the key that is checked first. To reject a history, the
/// checker searches everything before the contradiction for unobserved grants, which is slow.
fn corrupted(history: &History, change: fn(&Outcome) -> Option<Outcome>) -> History {
    let after_warm_up = &history.operations()[history.len() / 50..];
    let try_change = |op: &Operation| op.outcome().and_then(change).map(|outcome| (op.id, outcome));
    let first_key = support::key("large:0");
    let (id, wrong) = after_warm_up
        .iter()
        .filter(|op| *op.call.keys()[0] == *first_key.as_str())
        .find_map(try_change)
        .unwrap();

    history.map(|op| {
        if let (true, Some((_, outcome))) = (op.id == id, &mut op.returned) {
            *outcome = wrong.clone();
        }
    })
}

/// Returns a copy of the history with every TTL reduced.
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
async fn large_history_is_accepted_and_corrupted_copies_are_rejected() {
    let history = record().await;
    let evidence = Evidence::of(&history);
    assert!(history.len() >= OPERATIONS, "{evidence}");
    assert!(!evidence.is_vacuous(), "{evidence}");
    assert_eq!(verdict(&history), Verdict::Ok, "{evidence}");

    assert!(verdict(&shortened(&history, TTL_ERROR)).is_violation());

    let old_token = corrupted(&history, |outcome| match outcome {
        Outcome::Granted { ttl_ns, .. } => Some(Outcome::Granted { token: 1, ttl_ns: *ttl_ns }),
        _ => None,
    });
    assert!(verdict(&old_token).is_violation());

    // The reverse change could be valid, since any lease may expire on a busy machine.
    let released = corrupted(&history, |outcome| match outcome {
        Outcome::NotHeld => Some(Outcome::Released),
        _ => None,
    });
    assert!(verdict(&released).is_violation());
}

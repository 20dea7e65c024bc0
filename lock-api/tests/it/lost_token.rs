//! Tests that `lost_token` is cancelled at every end of a lease, before its key is free.

use std::{
    future::{pending, ready},
    sync::{Arc, OnceLock},
};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{Error, Lease, Limit, Locker, Mode, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::support::{Faults, manual_locker, secs, spawn};

/// Receives the token from a holder.
#[derive(Clone)]
struct Worker {
    token: Arc<OnceLock<CancellationToken>>,
    faults: Arc<Faults>,
}

impl Worker {
    /// From now on no release takes effect, so a cancellation must have come before it.
    fn start(&self, token: CancellationToken) {
        assert!(!token.is_cancelled());
        self.token.set(token).unwrap();
        self.faults.drop_requests(true);
    }
}

type Holder = fn(Locker, Worker) -> BoxFuture<'static, ()>;

macro_rules! holders {
    (|$locker:ident, $worker:ident| $($name:literal => $body:block)*) => {
        [$(($name, (|$locker, $worker| async move { $body }.boxed()) as Holder)),*]
    };
}

#[tokio::test]
async fn token_is_cancelled_before_the_release_of_every_kind() {
    let holders = holders! { |locker, worker|
        "drop" => {
            worker.start(locker.acquire("k").await.unwrap().lost_token());
        }
        "finish" => {
            let guard = locker.read("k").await.unwrap();
            worker.start(guard.lost_token());
            guard.finish().await.unwrap();
        }
        "with" => {
            let permit = locker.lock("k").mode(Mode::Shared { limit: Limit::new(2).unwrap() });
            permit.with(async |lease| worker.start(lease.lost_token())).await.unwrap();
        }
        "cancelled with" => {
            let working = locker.lock("k").with(async |lease| {
                worker.start(lease.lost_token());
                pending::<()>().await;
            });
            let deadline = locker.runtime().now() + secs(1);
            assert!(timeout_at(locker.runtime().clock(), deadline, working).await.is_none());
        }
        "lock_all" => {
            worker.start(locker.lock_all(["k", "other"]).await.unwrap().lost_token());
        }
        "reentrant" => {
            worker.start(locker.reentrant().acquire("k").await.unwrap().lost_token());
        }
        "election" => {
            let leadership = locker.election("k").campaign().await.unwrap();
            worker.start(leadership.lost_token());
            drop(leadership.resign().await);
        }
        "job" => {
            let job = locker.job("k", secs(60));
            let work = |lease: Lease| {
                worker.start(lease.lost_token());
                ready(Ok::<_, Error>(()))
            };
            drop(job.once("id", work).await);
        }
    };

    for (name, hold) in holders {
        let (locker, faults, clock) = manual_locker();
        let worker = Worker { token: Arc::default(), faults };
        let _holding = spawn(hold(locker.clone(), worker.clone()));

        clock.advance(secs(5)).await;
        assert!(worker.token.get().unwrap().is_cancelled(), "{name}");
        let listing = spawn(async move { locker.list("k").await });
        clock.advance(secs(1)).await;
        assert!(!listing.await.unwrap().unwrap().is_empty(), "{name}");
    }
}

#[tokio::test]
async fn token_is_cancelled_by_detach_and_after_a_release() {
    let (locker, _, _clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();
    let token = guard.lost_token();

    let handover = guard.detach().await.unwrap();
    assert!(token.is_cancelled());

    let guard = locker.resume(handover).await.unwrap();
    let lease = guard.lease().clone();
    guard.finish().await.unwrap();
    assert!(lease.lost_token().is_cancelled());
    assert_eq!(lease.loss(), None);
}

#[tokio::test]
async fn token_outlasts_a_downgrade_and_a_nested_release() {
    let (locker, _, _clock) = manual_locker();
    let scope = locker.reentrant();
    let mut outer = scope.write("k").acquire().await.unwrap();
    let token = outer.lost_token();

    scope.write("k").acquire().await.unwrap().finish().await.unwrap();
    outer.downgrade().await.unwrap().or_lost().unwrap();
    assert!(!token.is_cancelled());
}

#[tokio::test]
async fn lost_does_not_complete_after_a_release() {
    let (locker, _, clock) = manual_locker();
    let dropped = locker.acquire("dropped").await.unwrap();
    let detached = locker.acquire("detached").await.unwrap();
    let set = locker.lock_all(["a", "b"]).await.unwrap();
    let watchers =
        [spawn(dropped.lost()), spawn(detached.lost()), spawn(set.lost().map(|(_, loss)| loss))];

    drop(dropped);
    let _handover = detached.detach().await.unwrap();
    set.finish().await.unwrap();
    clock.advance(secs(60)).await;
    assert!(watchers.iter().all(|watcher| !watcher.is_finished()));
}

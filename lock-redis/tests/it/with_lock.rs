//! Tests functions with `#[with_lock]` on a real server.

use std::sync::Arc;

use futures::FutureExt;
use leasehold::{FencingToken, Locker, with_lock};
use tokio::sync::Notify;

use crate::support::{RedisServer, without_recovery};

async fn connect_locker(server: &RedisServer) -> Locker {
    Locker::new(without_recovery(server).connect().await.unwrap())
}

/// Lets the test observe and control the body of `work`.
#[derive(Default)]
struct Job {
    started: Notify,
    proceed: Notify,
}

#[with_lock(
    locker = locker,
    key = "job:{id}",
    ttl = "30s",
    label = "worker {id}",
    lease = lease,
    on_contention = skip,
)]
async fn work(locker: &Locker, id: u32, job: &Job) -> leasehold::Result<Option<FencingToken>> {
    job.started.notify_one();
    job.proceed.notified().await;
    Ok(Some(lease.token()))
}

#[tokio::test]
async fn on_contention_skip_runs_the_body_in_only_one_process() {
    let server = RedisServer::start();
    let a = connect_locker(&server).await;
    let b = connect_locker(&server).await;
    let job = Arc::new(Job::default());

    let first = tokio::spawn({
        let a = a.clone();
        let job = Arc::clone(&job);
        async move { work(&a, 7, &job).await }
    });
    job.started.notified().await;

    assert_eq!(work(&b, 7, &job).await.unwrap(), None);
    let state = b.inspect("job:7").await.unwrap();
    assert_eq!(state.leases[0].holder.label(), Some("worker 7"));

    job.proceed.notify_one();
    assert_eq!(first.await.unwrap().unwrap(), Some(state.leases[0].token));
    assert!(!b.is_locked("job:7").await.unwrap());
}

#[tokio::test]
async fn body_does_not_run_if_the_server_is_down() {
    let server = RedisServer::start();
    let locker = connect_locker(&server).await;
    drop(server);

    let job = Job::default();
    job.proceed.notify_one();
    let error = work(&locker, 7, &job).await.unwrap_err();
    assert_eq!(error.kind(), leasehold::ErrorKind::Unavailable);
    assert!(job.started.notified().now_or_never().is_none());
}

//! Tests the load that many processes put on a CPU-starved or restarted server.

#[cfg(all(feature = "tls", feature = "tls-aws-lc-rs"))]
mod tls;

use std::sync::Arc;

use futures::{executor::block_on, future::join_all};
use leasehold::Config;

use super::*;
use crate::support::{process::Process, sentinels::watched, server::until};

/// Any of these processes may be the first to need a script. For example, a process verifies its
/// lease only if it acquired the lease before it subscribed.
#[tokio::test(flavor = "multi_thread")]
async fn process_uploads_no_script_that_the_server_already_has() {
    let server = RedisServer::start();

    let mut sent = Vec::new();
    for _ in 0..10 {
        let before = stat(&server, "total_net_input_bytes");
        connect_locker(server.url()).await.lock("k").await.unwrap().finish().await.unwrap();
        sent.push(stat(&server, "total_net_input_bytes") - before);
    }

    let uploads = server.calls("eval");
    let misses = server.refusals("NOSCRIPT");
    assert!(uploads <= misses, "{uploads} uploads for {misses} NOSCRIPT errors");
    assert!(sent[0] > 20_000 && sent.iter().any(|bytes| *bytes < 5_000), "{sent:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_keeps_its_connection_to_each_sentinel() {
    let (_primary, _replica, sentinels) = watched();
    let locker = connect_locker(sentinels.url()).await;
    let _guard = locker.lock("k").keep_alive().await.unwrap();

    let before = sentinels.connections();
    runtime().sleep(SECOND * 10).await;
    assert_eq!(sentinels.connections() - before, 1, "only the test's own connection is new");
}

/// Waits until a free key is granted, and returns how long that took.
async fn wait_for_free_key(locker: &Locker, limit: Duration) -> Duration {
    let clock = locker.runtime();
    let started = clock.now();
    locker.lock("free").wait(limit).await.unwrap().finish().await.unwrap();
    clock.now().since(started)
}

#[test]
fn dead_holders_5000_leases_are_reclaimed_once_on_a_starved_server() {
    let mut server = RedisServer::start();
    let present: Vec<_> = (0..4).map(|_| block_on(connect_locker(server.url()))).collect();
    let own = present
        .iter()
        .zip(0..)
        .map(|(locker, index)| locker.lock(format!("own:{index}")).keep_alive());
    let own: Vec<_> = own.map(|request| block_on(request.acquire()).unwrap()).collect();

    let dead = Process::start(RedisBackend::builder(server.url()));
    let locker = Locker::from_arc(Arc::clone(&dead.backend), Config::default());
    for first in (0..5_000).step_by(250) {
        let batch =
            (first..first + 250).map(|index| locker.lock(format!("k{index}")).ttl(SECOND * 3_600));
        let guards = dead.run(join_all(batch.map(IntoFuture::into_future)));
        guards.into_iter().for_each(|guard| std::mem::forget(guard.unwrap()));
    }
    // Let the other processes copy this holder's manifest.
    dead.run_for(SECOND * 7);
    drop(dead);

    server.restart_empty();
    let _starved = server.starve(15);
    let is_reclaimed = || server.command(&["HEXISTS", "lh:notes", "absent"]).int() == 1;
    let ((), reclaim) = block_on(timed(async { until("the manifest is reclaimed", is_reclaimed) }));

    // The dead holder has a long TTL, so it is awaited for the longest time.
    let pause = reclaim + block_on(wait_for_free_key(&present[0], SECOND * 75));
    println!("reclaim: {reclaim:?}, pause: {pause:?}");
    assert!(reclaim < SECOND * 15 && pause < SECOND * 75, "{reclaim:?}, {pause:?}");
    assert!(own.iter().all(|guard| guard.is_valid()));

    // Each lease is stored by one command.
    let stored = server.calls("set");
    assert!((5_000..7_500).contains(&stored), "{stored}");
    for key in ["k0", "k2500", "k4999"] {
        assert!(block_on(present[1].is_locked(key)).unwrap(), "{key}");
    }
}

//! Holders that stand still while their server restarts.

use std::sync::Arc;

use leasehold::{ErrorKind, Extension, Locker};

use super::*;

/// Holds `k` for so long, and stands still from then on.
fn holder(server: &RedisServer, request: &AcquireRequest) -> Process {
    let process = Process::start(config(server));
    process.run(expect_granted(&*process.backend, request));
    process
}

/// As if an older version had listed them.
fn without_manifests(server: &RedisServer) {
    server.command(&["DEL", "lh:notes"]);
}

#[test]
fn a_process_without_a_manifest_is_waited_for_until_its_lease_is_over() {
    for with_data in [true, false] {
        let mut server = RedisServer::start();
        let request = lease("k", 6);
        let silent = holder(&server, &request);
        without_manifests(&server);
        // Either the server knows who was there, or somebody who has heard of it.
        let survivor = (!with_data).then(|| Process::start(config(&server)));
        restart(&mut server, with_data);
        let survivor = survivor.unwrap_or_else(|| Process::start(config(&server)));
        let took = survivor.run(wait_out_quarantine(&survivor.backend));
        // The restart itself took a part of the lease.
        assert!(took > SECOND * 6 && took < SECOND * 12, "with data: {with_data}, {took:?}");
        let extended = silent.run(silent.backend.extend(&key("k"), request.id(), ttl_ms(3_000)));
        assert_eq!(extended.unwrap(), Extension::Lost);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn short_holds_cost_no_manifests() {
    let server = RedisServer::start();
    let locker = Locker::new(config(&server).connect().await.unwrap());
    let (clock, before) = (locker.runtime(), server.calls("hset"));
    let (started, mut pairs) = (clock.now(), 0);
    while clock.now().since(started) < SECOND * 2 {
        locker.acquire("k").await.unwrap().finish().await.unwrap();
        pairs += 1;
    }
    // The first pair and each heartbeat write some, and a busy machine makes a few holds long.
    let manifests = server.calls("hset") - before;
    assert!(manifests <= 10 + pairs / 100, "{manifests} manifests for {pairs} pairs");
}

/// Whoever is awaited may come back at any moment.
#[test]
fn a_wait_behind_an_absent_process_lasts_to_its_deadline_and_says_for_whom() {
    let mut server = RedisServer::start();
    let _silent = holder(&server, &lease("k", 60));
    without_manifests(&server);
    server.restart_with_data();
    let next = Process::start(config(&server));
    let locker = Locker::new(Arc::clone(&next.backend));
    let refused = |wait| {
        let clock = next.backend.runtime();
        let started = clock.now();
        let asked = next.run(async { locker.lock("free").wait(wait).await });
        (clock.now().since(started), asked.map(drop).unwrap_err())
    };
    let (took, _) = refused(SECOND * 2);
    assert!(took >= SECOND * 2, "{took:?}");
    next.run_for(SECOND * 4);
    let (took, error) = refused(SECOND * 2);
    assert!(took >= SECOND * 2, "{took:?}");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let text = error.to_string();
    assert!(
        text.contains("waiting for") && text.contains(&std::process::id().to_string()),
        "{text}"
    );
    let left = error.retry_after().unwrap();
    assert!(left > SECOND * 40 && left <= SECOND * 65, "{left:?}");
    // An operator knows that they are gone for good.
    server.command(&["SET", "lh:life", "open"]);
    assert!(next.run(wait_out_quarantine(&next.backend)) < SECOND);
}

//! Tests holders that are paused while their server restarts.

use std::sync::Arc;

use leasehold::{ErrorKind, Extension, Locker, Loss};
use leasehold_test_servers::Log;

use super::*;
use crate::support::Relay;

/// Starts a process that acquires `request`, and then stays paused.
fn start_paused_holder(server: &RedisServer, request: &AcquireRequest) -> Process {
    let process = Process::start(config(server));
    process.run(expect_granted(&*process.backend, request));
    process
}

/// Leaves the registered processes without manifests.
fn delete_manifests(server: &RedisServer) {
    server.command(&["DEL", "lh:notes"]);
}

#[test]
fn quarantine_lasts_until_a_lease_without_manifest_expires() {
    for with_data in [true, false] {
        let mut server = RedisServer::start();
        let request = lease("k", 6);
        let paused = start_paused_holder(&server, &request);
        delete_manifests(&server);

        // The holder is known either from the server's data or from a witness.
        let survivor = (!with_data).then(|| Process::start(config(&server)));
        restart(&mut server, with_data);
        let survivor = survivor.unwrap_or_else(|| Process::start(config(&server)));
        let took = survivor.run(wait_out_quarantine(&survivor.backend));
        // Part of the TTL has passed during the restart.
        assert!(took > SECOND * 6 && took < SECOND * 12, "with data: {with_data}, {took:?}");

        let extended = paused.run(paused.backend.extend(&key("k"), request.id(), ttl_ms(3_000)));
        assert_eq!(extended.unwrap(), Extension::Lost);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn short_holds_are_not_published_in_manifests() {
    let server = RedisServer::start();
    let locker = Locker::new(config(&server).connect().await.unwrap());

    let clock = locker.runtime();
    let before = server.calls("hset");
    let started = clock.now();
    let mut pairs = 0;
    while clock.now().since(started) < SECOND * 2 {
        locker.acquire("k").await.unwrap().finish().await.unwrap();
        pairs += 1;
    }

    // The first lock and each heartbeat write manifests, and a busy machine prolongs a few holds.
    let manifests = server.calls("hset") - before;
    assert!(manifests <= 10 + pairs / 100, "{manifests} manifests for {pairs} pairs");
}

/// The wait must not fail early, because the absent process may return at any moment.
#[test]
fn wait_runs_to_its_deadline_and_names_the_absent_process() {
    let mut server = RedisServer::start();
    let _paused = start_paused_holder(&server, &lease("k", 60));
    delete_manifests(&server);
    server.restart_with_data();

    let next = Process::start(config(&server));
    let locker = Locker::new(Arc::clone(&next.backend));
    let expect_timeout = |wait| {
        let clock = next.backend.runtime();
        let started = clock.now();
        let result = next.run(async { locker.lock("free").wait(wait).await });
        (clock.now().since(started), result.map(drop).unwrap_err())
    };

    let (took, _) = expect_timeout(SECOND * 2);
    assert!(took >= SECOND * 2, "{took:?}");

    next.run_for(SECOND * 4);
    let (took, error) = expect_timeout(SECOND * 2);
    assert!(took >= SECOND * 2, "{took:?}");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let text = error.to_string();
    assert!(
        text.contains("it waits for") && text.contains(&std::process::id().to_string()),
        "{text}"
    );
    let remaining = error.retry_after().unwrap();
    assert!(remaining > SECOND * 40 && remaining <= SECOND * 65, "{remaining:?}");

    // An operator who knows that the process is dead can end the quarantine.
    server.command(&["SET", "lh:life", "open"]);
    assert!(next.run(wait_out_quarantine(&next.backend)) < SECOND);
}

#[test]
fn long_pause_explains_itself_at_once_and_ends_when_the_holder_returns() {
    let mut server = RedisServer::start();
    let request = lease("k", 30);
    let paused = start_paused_holder(&server, &request);
    server.restart_with_data();

    let log = Log::start();
    let clock = leasehold::Runtime::tokio();
    let started = clock.now();
    let next = Process::start(config(&server));
    assert!(clock.now().since(started) < SECOND * 5, "`connect` has waited too long");

    let locker = Locker::new(Arc::clone(&next.backend));
    let health = next.run(locker.health()).unwrap();
    let [awaited] = &health.awaited[..] else { panic!("{health:?}") };
    assert_eq!(awaited.pid(), Some(std::process::id()));
    assert!((SECOND * 28..SECOND * 36).contains(&health.quarantine), "{health:?}");

    let error = next.run(locker.try_acquire("free")).unwrap_err();
    assert!(error.retry_after().unwrap() > SECOND * 28, "{error}");
    for part in ["it waits for up to ", &awaited.to_string(), "`Locker::shutdown`"] {
        assert!(error.to_string().contains(part), "{error}");
    }

    next.run_for(SECOND);
    let warnings: Vec<_> = log.take().into_iter().filter(|line| line.starts_with("WARN")).collect();
    let [warning] = &warnings[..] else { panic!("{warnings:?}") };
    for part in [&awaited.to_string(), "left=", "exits normally", "SET lh:life open"] {
        assert!(warning.contains(part), "{warning}");
    }

    // The holder returns after its manifest was reclaimed.
    next.run_for(SECOND * 5);
    paused.run_for(SECOND);
    assert!(next.run(wait_out_quarantine(&next.backend)) < SECOND * 2);
    next.run(assert_held(&next.backend, "k"));
    assert_eq!(next.run(locker.health()).unwrap().awaited, []);
}

#[test]
fn new_long_lease_is_given_up_after_a_minute_without_contact() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let holder = Process::start(defaults(relay.url()));
    let locker = Locker::new(Arc::clone(&holder.backend));
    let take = |key| holder.run(locker.lock(key).ttl(SECOND * 3_600).acquire()).unwrap();
    let old = take("old");
    holder.run_for(SECOND * 10);
    let new = take("new");

    let log = Log::start();
    relay.partition();
    holder.run_for(SECOND * 58);
    assert!(new.is_valid());

    holder.run_for(SECOND * 3);
    assert_eq!((old.loss(), new.loss()), (None, Some(Loss::Unconfirmed)));
    assert_eq!(log.count("giving up the long leases"), 1);
}

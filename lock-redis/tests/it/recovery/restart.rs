//! Starts and restarts, after which everybody comes back.

use std::sync::Arc;

use leasehold::{
    Downgrade, Extension, Locker, Mode, Release,
    backend::{AdminBackend, DowngradeBackend, TryAcquire},
};

use super::*;
use crate::support::shared;

#[tokio::test]
async fn a_new_server_grants_a_moment_after_connecting_and_to_the_next_at_once() {
    let server = RedisServer::start();
    for longest in [2_500, 500] {
        let started = crate::support::runtime();
        let before = started.now();
        let backend = config(&server).connect().await.unwrap();
        expect_granted(&backend, &lease(&longest.to_string(), 30)).await;
        let took = started.now().since(before);
        assert!(took < Duration::from_millis(longest), "{took:?}");
    }
}

#[tokio::test]
async fn leases_outlive_a_restart_and_new_ones_come_within_three_seconds() {
    for with_data in [true, false] {
        let mut server = RedisServer::start();
        let [mine, other] = [config(&server).connect().await, config(&server).connect().await];
        let (mine, other) = (mine.unwrap(), other.unwrap());
        let writer = lease("writer", 30);
        let reader = lease("reader", 30).with_mode(Mode::READ, 1).unwrap();
        let permits = shared("permits", 2, 3);
        let both = AcquireRequest::for_keys([key("a"), key("b")], id(), ttl_ms(30_000)).unwrap();
        let held = [&writer, &reader, &permits, &both];
        let mut tokens = Vec::new();
        for request in held {
            tokens.push(expect_granted(&mine, request).await.token);
        }
        let fewer = shared("fewer", 3, 3);
        expect_granted(&mine, &fewer).await;
        let kept = mine.keep_permits(fewer.key(), fewer.id(), 2).await.unwrap();
        assert_eq!(kept, Downgrade::Downgraded);
        let states = async || {
            let names = ["permits", "b", "fewer"].map(key);
            futures::future::join_all(names.iter().map(|name| mine.inspect(name))).await
        };
        let before = states().await;

        restart(&mut server, with_data);
        let took = wait_out_quarantine(&other).await;
        assert!(took < SECOND * 3, "with data: {with_data}, {took:?}");
        for name in ["writer", "reader", "a", "b"] {
            assert_held(&other, name).await;
        }
        let after = states().await;
        for (before, after) in before.iter().zip(&after) {
            let [before, after] =
                [before, after].map(|state| state.as_ref().unwrap().leases[0].clone());
            let terms =
                |it: &leasehold::LeaseInfo| (it.token, it.mode, it.permits, it.holder.clone());
            assert_eq!(terms(&after), terms(&before));
            assert!(after.age >= before.age && after.remaining <= before.remaining);
        }
        let next = expect_granted(&other, &lease("next", 1)).await.token;
        assert!(tokens.iter().all(|token| *token < next));
        for (request, token) in held.into_iter().zip(tokens) {
            let again = mine.try_acquire(request).await.unwrap();
            assert!(matches!(again, TryAcquire::Granted(again) if again.token == token));
            for key in request.keys() {
                let extended = mine.extend(key, request.id(), ttl_ms(40_000)).await.unwrap();
                assert_eq!(extended, Extension::Extended);
                let released = mine.release(key, request.id()).await.unwrap();
                assert_eq!(released, Release::Released);
            }
        }
    }
}

/// What was given up stays so, and a minimum hold goes on.
#[tokio::test]
async fn what_was_released_or_revoked_does_not_come_back() {
    let mut server = RedisServer::start();
    let [mine, other] = [config(&server).connect().await, config(&server).connect().await];
    let (mine, other) = (mine.unwrap(), other.unwrap());
    let [released, revoked] = [lease("released", 30), lease("revoked", 30)];
    let hold = lease("hold", 30).with_min_hold(SECOND * 20).unwrap();
    for request in [&released, &revoked, &hold] {
        expect_granted(&mine, request).await;
    }
    for request in [&released, &hold] {
        mine.release(request.key(), request.id()).await.unwrap();
    }
    // Nobody of that process listens: it does not hear of it.
    assert_eq!(other.revoke(&key("revoked")).await.unwrap().leases, 1);
    server.restart_with_data();
    wait_out_quarantine(&other).await;
    for name in ["released", "revoked"] {
        expect_granted(&other, &lease(name, 1)).await;
    }
    assert_held(&other, "hold").await;
    assert!(other.inspect(&key("hold")).await.unwrap().leases[0].released);
}

#[tokio::test]
async fn a_process_that_holds_nothing_is_not_registered() {
    let mut server = RedisServer::start();
    let backend = Arc::new(config(&server).connect().await.unwrap());
    let request = lease("k", 30);
    assert_eq!(registered_count(&server), 0);
    expect_granted(&backend, &request).await;
    assert_eq!(registered_count(&server), 1);
    sleep(&backend, SECOND * 4).await;
    assert_eq!(registered_count(&server), 1, "for as long as it does");
    backend.release(&key("k"), request.id()).await.unwrap();
    // It says so at its next beat; at once if it is told that this is the end.
    sleep(&backend, SECOND * 4).await;
    assert_eq!(registered_count(&server), 0);
    let locker = Locker::new(Arc::clone(&backend));
    let guard = locker.acquire("k").await.unwrap();
    assert_eq!(registered_count(&server), 1);
    guard.release().await.unwrap();
    assert!(locker.shutdown(SECOND).await.is_clean());
    assert_eq!(registered_count(&server), 0);
    drop((locker, backend));
    server.restart_with_data();
    let next = config(&server).connect().await.unwrap();
    expect_granted(&next, &lease("k", 1)).await;
}

#[tokio::test]
async fn a_full_quarantine_waits_for_every_lease_there_can_have_been() {
    let server = RedisServer::start();
    let config = || config(&server).max_ttl(SECOND * 5).quarantine_margin(SECOND).full_quarantine();
    let backend = config().connect().await.unwrap();
    let started = backend.runtime().now();
    let reason = expect_held(&backend, &lease("k", 1)).await;
    assert_eq!(reason.reason, ContentionReason::Quarantine);
    let left = reason.retry_after.unwrap();
    assert!(left > SECOND && left < SECOND * 4, "{left:?}");
    wait_out_quarantine(&backend).await;
    let took = backend.runtime().now().since(started);
    assert!(
        took + Duration::from_millis(20) >= left && took < left + SECOND,
        "{took:?} for {left:?}"
    );
}

/// Versions that do not register leave a sign when they connect: what they hold is not known to
/// anybody.
#[tokio::test]
async fn older_versions_are_waited_for_as_they_do_it_themselves() {
    for with_data in [true, false] {
        let mut server = RedisServer::start();
        let config = config(&server).max_ttl(SECOND * 6).quarantine_margin(Duration::ZERO);
        let backend = config.connect().await.unwrap();
        let info = |section, field| server.info(section, field).unwrap()[..12].to_owned();
        let epoch_id = info("server", "run_id") + &info("replication", "master_replid");
        server.command(&["SET", &format!("lh:epoch:{epoch_id}"), "1"]);
        // Seen at the next beat.
        sleep(&backend, Duration::from_millis(3_200)).await;
        restart(&mut server, with_data);
        sleep(&backend, SECOND * 2).await;
        let held = expect_held(&backend, &lease("free", 1)).await;
        assert_eq!(held.reason, ContentionReason::Quarantine);
        assert!(held.holders[0].label().unwrap().starts_with("older versions"), "{held}");
        let took = wait_out_quarantine(&backend).await;
        assert!(took < SECOND * 5, "with data: {with_data}, {took:?}");
    }
}

//! Holders that stand still while their server restarts.

use std::sync::Arc;

use leasehold::{ErrorKind, Extension, Locker, TryAcquire};

use super::*;

/// Holds `k` for so long, and stands still from then on.
fn holder(server: &RedisServer, request: &AcquireRequest) -> Process {
    let process = Process::start(config(server));
    process.run(granted(&*process.backend, request));
    process
}

#[test]
fn who_does_not_come_back_is_waited_for_until_its_lease_is_over() {
    for with_data in [true, false] {
        let mut server = RedisServer::start();
        let request = lease("k", 3);
        let silent = holder(&server, &request);
        // Either the server knows who was there, or somebody who has heard of it.
        let survivor = (!with_data).then(|| Process::start(config(&server)));
        restart(&mut server, with_data);
        let survivor = survivor.unwrap_or_else(|| Process::start(config(&server)));
        let took = survivor.run(opens(&survivor.backend));
        // The restart itself took a part of the lease.
        assert!(took > SECOND * 2 && took < SECOND * 9, "with data: {with_data}, {took:?}");
        let extended = silent.run(silent.backend.extend(&key("k"), request.id(), ttl(3_000)));
        assert_eq!(extended.unwrap(), Extension::Lost);
    }
}

#[test]
fn who_comes_back_late_has_its_lease_and_ends_the_wait() {
    for with_data in [true, false] {
        let mut server = RedisServer::start();
        let request = lease("k", 30);
        let silent = holder(&server, &request);
        let survivor = Process::start(config(&server));
        restart(&mut server, with_data);
        survivor.live(SECOND * 2);
        let reason = survivor.run(held(&*survivor.backend, &lease("free", 1)));
        assert_eq!(reason.reason, ContentionReason::Quarantine);
        assert_eq!(reason.holders[0].pid(), Some(std::process::id()), "{reason}");
        silent.live(SECOND);
        assert!(survivor.run(opens(&survivor.backend)) < SECOND);
        survivor.run(is_held(&survivor.backend, "k"));
        let again = silent.run(silent.backend.try_acquire(&request)).unwrap();
        assert!(matches!(again, TryAcquire::Granted(_)), "{again:?}");
    }
}

/// Whoever is awaited comes in the first seconds, or most likely not at all.
#[test]
fn a_wait_that_can_not_be_enough_fails_at_once_and_says_for_whom() {
    let mut server = RedisServer::start();
    let _silent = holder(&server, &lease("k", 60));
    server.restart_with_data();
    let next = Process::start(config(&server));
    let locker = Locker::new(Arc::clone(&next.backend));
    let refused = |wait| {
        let clock = next.backend.runtime();
        let began = clock.now();
        let asked = next.run(async { locker.lock("free").wait(wait).await });
        (clock.now().since(began), asked.map(drop).unwrap_err())
    };
    let (took, _) = refused(SECOND * 2);
    assert!(took >= SECOND * 2, "{took:?}");
    next.live(SECOND * 4);
    let (took, error) = refused(SECOND * 20);
    assert!(took < Duration::from_millis(500), "{took:?}");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let text = error.to_string();
    assert!(text.contains("waits for") && text.contains(&std::process::id().to_string()), "{text}");
    let left = error.retry_after().unwrap();
    assert!(left > SECOND * 40 && left <= SECOND * 65, "{left:?}");
    // An operator knows that they are gone for good.
    server.command(&["SET", "lh:life", "open"]);
    assert!(next.run(opens(&next.backend)) < SECOND);
}

//! Ending a locker in bounded time.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use leasehold::{
    __internal::{for_replays, with_refused_relogin},
    Effect, Error, ErrorKind, Locker, Loss, Release, Runtime, Timestamp,
};
use leasehold_memory::MemoryBackend;

use crate::support::{assert_untouched, key, manual, ms, poll_now, secs, spawn};

#[tokio::test]
async fn a_shutdown_waits_for_bodies_and_then_is_clean() {
    let (locker, _, clock) = manual();
    let body = locker.clone();
    let working = spawn(async move {
        let runtime = body.runtime().clone();
        body.lock("k").ttl(secs(5)).keep_alive().with(async |_| runtime.sleep(secs(20)).await).await
    });
    clock.settle().await;
    let closing = locker.clone();
    let closing = spawn(async move {
        let report = closing.shutdown(secs(60)).await;
        (report, closing.runtime().now())
    });
    clock.advance(secs(100)).await;
    let (report, at) = closing.await.unwrap();
    assert!(report.is_clean(), "{report:?}");
    assert_eq!(at, Timestamp::ORIGIN + secs(20), "as soon as the body had ended");
    working.await.unwrap().unwrap();
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn a_shutdown_dequeues_every_waiter_and_grants_nothing_more() {
    let (locker, _, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    let waiters: Vec<_> = (0..20)
        .map(|_| {
            let waiter = locker.clone();
            spawn(async move { waiter.lock("k").wait_forever().await.unwrap_err().kind() })
        })
        .collect();
    clock.settle().await;
    assert_eq!(locker.inspect("k").await.unwrap().waiters.len(), 20);
    let closing = locker.clone();
    let closing = spawn(async move { closing.shutdown(secs(5)).await });
    clock.settle().await;
    assert!(locker.inspect("k").await.unwrap().waiters.is_empty());
    for waiter in waiters {
        assert_eq!(waiter.await.unwrap(), ErrorKind::Closed);
    }
    assert_eq!(locker.acquire("other").await.unwrap_err().kind(), ErrorKind::Closed);
    assert!(guard.is_valid(), "guards stay good");
    guard.release().await.unwrap();
    clock.settle().await;
    assert!(closing.await.unwrap().is_clean());
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn at_its_timeout_a_shutdown_takes_the_rest_away_and_says_so() {
    let (locker, _, clock) = manual();
    let guard = locker.lock("stuck").keep_alive().await.unwrap();
    let closing = locker.clone();
    let closing = spawn(async move { closing.shutdown(secs(5)).await });
    clock.advance(ms(4_499)).await;
    assert!(guard.is_valid());
    clock.advance(secs(2)).await;
    let report = closing.await.unwrap();
    assert_eq!(report.taken_away.len(), 1);
    assert_eq!(report.taken_away[0].as_str(), "stuck");
    assert_eq!(report.unconfirmed, 0);
    assert_eq!(guard.loss(), Some(Loss::Shutdown));
    assert_untouched(&locker, "stuck").await;
}

#[tokio::test]
async fn the_next_owner_does_not_meet_one_who_is_about_to_stop() {
    let (memory, clock) = MemoryBackend::manual(1);
    let server = Arc::new(memory);
    let (closing, other) = (Locker::new(Arc::clone(&server)), Locker::new(server));
    let guards =
        [closing.acquire("heeded").await.unwrap(), closing.acquire("stuck").await.unwrap()];
    let ending = spawn(async move { closing.shutdown(secs(5)).await });
    clock.advance(ms(4_500)).await;
    let [heeded, stuck] = guards;
    assert_eq!((heeded.loss(), stuck.loss()), (Some(Loss::Shutdown), Some(Loss::Shutdown)));
    clock.advance(ms(400)).await;
    assert!(other.is_locked("heeded").await.unwrap(), "its holder works on what it was at");
    drop(heeded);
    clock.settle().await;
    assert!(!other.is_locked("heeded").await.unwrap());
    assert!(other.is_locked("stuck").await.unwrap());
    clock.advance(ms(100)).await;
    assert!(!other.is_locked("stuck").await.unwrap(), "it had its time");
    assert_eq!(ending.await.unwrap().taken_away, [key("heeded"), key("stuck")]);
}

#[tokio::test]
async fn a_shutdown_without_patience_gives_the_same_notice() {
    let (memory, clock) = MemoryBackend::manual(1);
    let server = Arc::new(memory);
    let (closing, other) = (Locker::new(Arc::clone(&server)), Locker::new(server));
    let stuck = closing.acquire("k").await.unwrap();
    let ending = spawn(async move { closing.shutdown(Duration::ZERO).await });
    clock.advance(ms(499)).await;
    assert_eq!(stuck.loss(), Some(Loss::Shutdown));
    assert!(other.is_locked("k").await.unwrap(), "its holder works on what it was at");
    clock.advance(ms(501)).await;
    assert!(!other.is_locked("k").await.unwrap());
    assert_eq!(ending.await.unwrap().taken_away, [key("k")]);
}

#[tokio::test]
async fn a_second_shutdown_gives_the_same_notice_and_the_same_report() {
    let (memory, clock) = MemoryBackend::manual(1);
    let server = Arc::new(memory);
    let (closing, other) = (Locker::new(Arc::clone(&server)), Locker::new(server));
    let _stuck = closing.lock("k").keep_alive().await.unwrap();
    let both = [secs(10), secs(30)].map(|timeout| {
        let closing = closing.clone();
        spawn(async move { closing.shutdown(timeout).await })
    });
    clock.advance(ms(9_900)).await;
    assert!(other.is_locked("k").await.unwrap(), "its holder has time to stop");
    clock.advance(secs(30)).await;
    for ended in both {
        assert_eq!(ended.await.unwrap().taken_away, [key("k")]);
    }
    // And a third one does not wait for a holder that was notified long ago.
    let last = spawn(async move { closing.shutdown(secs(60)).await });
    clock.advance(secs(1)).await;
    assert!(last.is_finished());
}

#[tokio::test]
async fn a_shutdown_ends_in_time_though_the_server_is_silent() {
    let (locker, faults, clock) = manual();
    let guard = locker.lock("k").await.unwrap();
    faults.freeze(true);
    let closing = locker.clone();
    let closing = spawn(async move {
        let report = closing.shutdown(secs(5)).await;
        (report, closing.runtime().now())
    });
    clock.advance(secs(10)).await;
    assert!(closing.is_finished(), "within the timeout and one operation's");
    let (report, at) = closing.await.unwrap();
    assert_eq!((report.taken_away.len(), report.unconfirmed), (1, 1));
    assert!(at <= Timestamp::ORIGIN + secs(6));
    assert_eq!(guard.loss(), Some(Loss::Shutdown));
}

#[tokio::test]
async fn a_waiter_is_no_guard_that_was_taken_away() {
    let (locker, _, clock) = manual();
    let _guard = locker.acquire("k").await.unwrap();
    let mut waiting = Box::pin(locker.lock("k").wait_forever().acquire());
    assert!(poll_now(waiting.as_mut()).is_none());
    clock.settle().await;
    let closing = locker.clone();
    let closing = spawn(async move { closing.shutdown(Duration::ZERO).await });
    clock.advance(secs(1)).await;
    assert_eq!(closing.await.unwrap().taken_away, [key("k")]);
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn a_shutdown_waits_for_a_release_that_is_on_its_way() {
    let (locker, faults, _) = manual();
    let guard = locker.acquire("k").await.unwrap();
    faults.rounds.store(3, Ordering::SeqCst);
    let releasing = spawn(guard.release());
    tokio::task::yield_now().await;
    assert!(locker.shutdown(secs(5)).await.is_clean());
    assert_untouched(&locker, "k").await;
    assert_eq!(releasing.await.unwrap().unwrap(), Release::Released);
}

#[tokio::test]
async fn a_release_without_an_answer_is_in_the_report() {
    let (locker, faults, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    faults.freeze(true);
    let releasing = spawn(guard.release());
    clock.settle().await;
    let closing = locker.clone();
    let closing = spawn(async move { closing.shutdown(secs(5)).await });
    clock.advance(secs(10)).await;
    assert_eq!(closing.await.unwrap().unconfirmed, 1);
    assert!(releasing.await.unwrap().is_err());
}

#[tokio::test]
async fn a_grant_that_arrives_after_a_shutdown_began_is_given_back() {
    let (locker, _, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    let waiter = locker.clone();
    let waiter = waiter.lock("k").min_hold(secs(20)).wait_forever();
    let waiter = spawn(waiter.acquire());
    clock.settle().await;
    let mut closing = Box::pin(locker.shutdown(secs(5)));
    assert!(poll_now(closing.as_mut()).is_none());
    // The waiter is granted by this, and has not run since the shutdown began.
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    let error = waiter.await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Closed, Effect::Unknown));
    assert!(closing.await.is_clean());
    assert_untouched(&locker, "k").await;
}

/// A candidate that waits is given up once: only who held something is worth the wait for a server
/// that is away.
#[tokio::test]
async fn with_nothing_held_a_shutdown_does_not_wait_for_a_server_that_is_away() {
    let (locker, faults, clock) = manual();
    // Dropped while the server was away, and over since.
    let dropped = locker.lock("over").ttl(secs(2)).await.unwrap();
    faults.refuse(Some("AWAY"));
    drop(dropped);
    clock.advance(secs(10)).await;
    faults.refuse(None);
    faults.freeze(true);
    let candidate = spawn(locker.lock("k").wait_forever().acquire());
    clock.settle().await;
    faults.freeze(false);
    faults.refuse(Some("AWAY"));
    let began = locker.runtime().now();
    let closing = locker.clone();
    let closing = spawn(async move {
        let report = closing.shutdown(secs(10)).await;
        (report, closing.runtime().now())
    });
    clock.advance(secs(20)).await;
    let (report, ended) = closing.await.unwrap();
    assert_eq!(ended, began, "at once");
    assert!(report.taken_away.is_empty());
    assert_eq!(candidate.await.unwrap().unwrap_err().kind(), ErrorKind::Closed);
}

#[tokio::test]
async fn a_shutdown_waits_for_a_release_that_failed_in_its_guard() {
    let (locker, faults, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    faults.refuse(Some("LOADING"));
    guard.finish().await.unwrap();
    let own = locker.clone();
    let shutdown = spawn(async move { own.shutdown(secs(20)).await });
    clock.advance(secs(5)).await;
    faults.refuse(None);
    clock.advance(secs(5)).await;
    assert!(shutdown.await.unwrap().is_clean());
    assert!(!locker.is_locked("k").await.unwrap());
}

#[tokio::test]
async fn a_release_is_repeated_after_a_refused_login() {
    let (server, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(server.clone());
    let refusal = || {
        with_refused_relogin(Error::new(ErrorKind::Denied, Effect::None, "wrong password"), true)
    };

    for is_awaited in [true, false] {
        let guard = locker.lock("k").await.unwrap();
        server.fail_next(refusal());
        if is_awaited {
            drop(guard.release().await.unwrap_err());
        } else {
            drop(guard);
        }

        clock.advance(secs(2)).await;
        assert!(!locker.is_locked("k").await.unwrap());
    }
    assert!(locker.shutdown(secs(5)).await.is_clean());
}

#[tokio::test]
async fn a_request_that_nobody_polls_does_not_delay_a_shutdown() {
    for (is_replay, delay) in [(false, Duration::ZERO), (true, ms(1))] {
        let (runtime, clock) = Runtime::manual(1);
        let runtime = if is_replay { for_replays(runtime) } else { runtime };
        let server = MemoryBackend::with_runtime(runtime);
        let locker = Locker::new(server.clone());
        let other = Locker::new(server);
        let _holder = other.lock("k").await.unwrap();
        let mut left = Box::pin(locker.lock("k").wait_forever());
        assert!(poll_now(left.as_mut()).is_none());

        let closing = spawn(async move { locker.shutdown(secs(10)).await });
        clock.advance(delay).await;
        assert!(closing.is_finished());
        assert!(closing.await.unwrap().is_clean());
        assert!(other.inspect("k").await.unwrap().waiters.is_empty());
        assert_eq!(left.await.unwrap_err().kind(), ErrorKind::Closed);
    }
}

//! Tests `Locker` on Redis: renewal, lease loss, cancel safety and steps of the server's clock.

use std::{
    future::Future,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};

use leasehold::{Config, Effect, ErrorKind, Extension, KeyState, Locker, Loss, Release};

use crate::support::{
    CLOCK_WITH_OFFSET, RedisServer, defaults, set_clock_offset, without_recovery,
};

async fn connect_locker(server: &RedisServer) -> Locker {
    Locker::new(without_recovery(server).connect().await.unwrap())
}

/// Polls a future at most `polls_left` times, and returns `None` if it is still pending.
struct DropAfter<'a, F> {
    future: Pin<&'a mut F>,
    polls_left: usize,
}

impl<F: Future> Future for DropAfter<'_, F> {
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if self.polls_left == 0 {
            return Poll::Ready(None);
        }
        self.polls_left -= 1;
        match self.future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if self.polls_left == 0 => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    }
}

async fn drop_after<F: Future>(polls: usize, future: F) -> Option<F::Output> {
    DropAfter { future: pin!(future), polls_left: polls }.await
}

/// Shuts `locker` down to complete its cleanup, and inspects the key from a new backend.
async fn state_after_shutdown(server: &RedisServer, locker: Locker, name: &str) -> KeyState {
    assert!(locker.shutdown(Duration::from_secs(10)).await.is_clean());
    connect_locker(server).await.inspect(name).await.unwrap()
}

#[tokio::test]
async fn lock_is_visible_to_other_lockers_until_released() {
    let server = RedisServer::start();
    let a = connect_locker(&server).await;
    let b = connect_locker(&server).await;

    let guard = a.lock("k").label("worker-7").await.unwrap();
    assert!(b.try_acquire("k").await.unwrap().is_none());

    let state = b.inspect("k").await.unwrap();
    assert_eq!(state.leases[0].holder.label(), Some("worker-7"));
    assert_eq!(state.leases[0].token, guard.token());

    assert_eq!(guard.release().await.unwrap(), Release::Released);
    let next = b.acquire("k").await.unwrap();
    assert!(next.token() > state.leases[0].token);
}

#[tokio::test]
async fn keep_alive_holds_the_lease_beyond_its_ttl() {
    let server = RedisServer::start();
    let a = connect_locker(&server).await;
    let b = connect_locker(&server).await;
    let guard = a.lock("k").ttl(Duration::from_millis(1_500)).keep_alive().await.unwrap();

    let runtime = a.runtime().clone();
    for _ in 0..10 {
        runtime.sleep(Duration::from_millis(400)).await;
        assert!(b.try_acquire("k").await.unwrap().is_none());
    }
    assert!(guard.is_valid());

    assert_eq!(
        state_after_shutdown(
            &server,
            {
                drop(guard);
                a
            },
            "k"
        )
        .await,
        KeyState::default()
    );
}

#[tokio::test]
async fn lost_reports_expiry_while_the_server_is_paused() {
    let server = RedisServer::start();
    let locker = connect_locker(&server).await;
    let guard = locker.lock("k").ttl(Duration::from_millis(400)).keep_alive().await.unwrap();

    server.pause();
    assert_eq!(guard.lost().await, Loss::Expired);
    assert!(!guard.is_valid());
    server.resume();
}

#[tokio::test]
async fn with_cancels_its_body_on_expiry_while_the_server_is_paused() {
    let server = RedisServer::start();
    let locker = connect_locker(&server).await;

    let request = locker.lock("k").ttl(Duration::from_millis(400)).keep_alive();
    let stopped = request.with(async |_| {
        server.pause();
        std::future::pending::<()>().await;
    });
    assert!(stopped.await.unwrap_err().is_lease_lost());
    server.resume();
}

#[tokio::test]
async fn lease_survives_server_pause_shorter_than_its_validity() {
    let server = RedisServer::start();
    let config = Config::builder().ttl(Duration::from_secs(3)).keep_alive(true).build().unwrap();
    let locker = Locker::with_config(without_recovery(&server).connect().await.unwrap(), config);
    let guard = locker.acquire("k").await.unwrap();

    let runtime = locker.runtime().clone();
    for _ in 0..2 {
        server.pause();
        runtime.sleep(Duration::from_millis(700)).await;
        server.resume();
        runtime.sleep(Duration::from_millis(1_500)).await;
    }
    assert!(guard.is_valid());
}

/// More polls than any future in these tests needs.
const POLLS: usize = 12;

#[tokio::test]
async fn acquire_of_a_free_key_is_cancel_safe() {
    let server = RedisServer::start();

    let mut granted = 0;
    for polls in 0..POLLS {
        let locker = connect_locker(&server).await;
        let guard = drop_after(polls, locker.acquire("k")).await;
        granted += usize::from(guard.is_some());
        drop(guard);
        assert_eq!(
            state_after_shutdown(&server, locker, "k").await,
            KeyState::default(),
            "{polls} polls"
        );
    }

    assert!(0 < granted && granted < POLLS, "some acquires must be cancelled, but not all");
}

#[tokio::test]
async fn waiting_acquire_is_cancel_safe() {
    let server = RedisServer::start();

    for polls in 0..POLLS {
        let holder = connect_locker(&server).await;
        let waiter = connect_locker(&server).await;
        let held = holder.acquire("k").await.unwrap();

        let waiting = drop_after(polls, waiter.lock("k").wait_forever().acquire());
        let releasing = async {
            tokio::task::yield_now().await;
            held.release().await.unwrap();
        };
        let (guard, ()) = futures::future::join(waiting, releasing).await;
        drop(guard);

        assert_eq!(
            state_after_shutdown(&server, waiter, "k").await,
            KeyState::default(),
            "{polls} polls"
        );
    }
}

#[tokio::test]
async fn extend_release_and_with_are_cancel_safe() {
    let server = RedisServer::start();

    for polls in 0..POLLS {
        let locker = connect_locker(&server).await;
        let guard = locker.acquire("k").await.unwrap();

        let _extended = drop_after(polls, guard.extend(Duration::from_secs(50))).await;
        let _released = drop_after(polls, guard.release()).await;
        let body = async |_| tokio::task::yield_now().await;
        let _output = drop_after(polls, locker.lock("other").keep_alive().with(body)).await;

        assert!(locker.shutdown(Duration::from_secs(10)).await.is_clean());
        let observer = connect_locker(&server).await;
        for name in ["k", "other"] {
            assert_eq!(observer.inspect(name).await.unwrap(), KeyState::default(), "{polls} polls");
        }
    }
}

#[tokio::test]
async fn grant_that_arrives_after_the_timeout_is_released() {
    let server = RedisServer::start();
    let locker = connect_locker(&server).await;

    server.pause();
    let request = locker.lock("k").ttl(Duration::from_secs(2)).fail_fast();
    let error = request.await.unwrap_err();
    assert_eq!(error.effect(), Effect::Unknown, "{error}");

    server.resume();
    assert_eq!(state_after_shutdown(&server, locker, "k").await, KeyState::default());
}

/// Acquires another key, whose responses carry the server's time, until `is_noticed` is true.
async fn wait_for_clock_step(locker: &Locker, is_noticed: impl Fn() -> bool + Send) {
    let deadline = locker.runtime().now() + Duration::from_secs(20);
    while !is_noticed() {
        assert!(locker.runtime().now() < deadline, "the step was never seen");
        drop(locker.acquire("other").await.unwrap());
    }
}

#[tokio::test]
async fn clock_step_past_the_expiry_reports_the_loss_immediately() {
    let server = RedisServer::start();
    let backend =
        without_recovery(&server).script_clock(CLOCK_WITH_OFFSET).connect().await.unwrap();
    let locker = Locker::new(backend);
    let guard = locker.lock("k").ttl(Duration::from_secs(50)).await.unwrap();

    set_clock_offset(&server, Duration::from_secs(60));
    wait_for_clock_step(&locker, || !guard.is_valid()).await;
    // Either the guard expires locally, or a check on the server finds the lease gone.
    assert!(matches!(guard.lost().await, Loss::Expired | Loss::Refused));

    // A lease that is acquired after the step has its full validity.
    let next = locker.lock("k").ttl(Duration::from_secs(50)).await.unwrap();
    assert!(next.valid_until() > locker.runtime().now() + Duration::from_secs(40));
}

#[tokio::test]
async fn forward_clock_step_shortens_valid_until_and_extend_restores_it() {
    let server = RedisServer::start();
    let backend =
        without_recovery(&server).script_clock(CLOCK_WITH_OFFSET).connect().await.unwrap();
    let locker = Locker::new(backend);
    let guard = locker.lock("k").ttl(Duration::from_secs(50)).await.unwrap();
    let before_step = guard.valid_until();

    set_clock_offset(&server, Duration::from_secs(20));
    wait_for_clock_step(&locker, || guard.valid_until() < before_step).await;
    let remaining = locker.inspect("k").await.unwrap().leases[0].remaining;
    assert!(guard.is_valid());
    assert!(guard.valid_until() <= locker.runtime().now() + remaining);

    assert_eq!(guard.extend(Duration::from_secs(50)).await.unwrap(), Extension::Extended);
    assert!(guard.valid_until() > before_step);
}

#[tokio::test]
async fn wait_fails_as_unavailable_at_its_deadline_if_the_server_dies() {
    let mut server = RedisServer::start();
    let locker = Locker::new(defaults(server.url()).connect().await.unwrap());
    let _holder = locker.acquire("k").await.unwrap();

    let waiter = locker.clone();
    let waiting = tokio::spawn(async move {
        waiter.lock("k").wait(Duration::from_secs(3)).await.map(drop).unwrap_err()
    });
    while locker.inspect("k").await.unwrap().waiters.is_empty() {}

    server.kill();
    let error = waiting.await.unwrap();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    assert!(error.to_string().contains("the wait is over"), "{error}");
}

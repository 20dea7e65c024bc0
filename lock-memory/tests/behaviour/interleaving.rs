//! Tests that each call yields once, so that concurrent requests interleave as on a server.

use std::{
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{Downgrade, Effect, Error, ErrorKind, ListRequest, LockBackend, Locker};
use leasehold_memory::MemoryBackend;

#[tokio::test(start_paused = true)]
async fn joined_requests_both_pass_a_check_before_the_lock() {
    let locker = Locker::new(MemoryBackend::paused());
    let charges = AtomicU32::new(0);
    let began = locker.runtime().now();

    let pay = async || {
        if charges.load(SeqCst) == 0 {
            locker.lock("order").with(async |_| charges.fetch_add(1, SeqCst)).await.unwrap();
        }
    };
    tokio::join!(pay(), pay());

    assert_eq!(charges.load(SeqCst), 2);
    assert_eq!(locker.runtime().now(), began);
}

#[track_caller]
fn assert_yields_once<T>(call: impl Future<Output = T>) -> T {
    let mut call = std::pin::pin!(call);
    let mut poll = || call.as_mut().poll(&mut Context::from_waker(Waker::noop()));

    assert!(poll().is_pending(), "the call did not yield");
    let Poll::Ready(response) = poll() else { panic!("the call yielded twice") };
    response
}

#[tokio::test(start_paused = true)]
async fn each_call_yields_once_on_the_server_and_on_a_host() {
    let server = MemoryBackend::paused();

    for backend in [server.new_host(), server] {
        let locker = Locker::new(backend.clone());
        let mut guard = assert_yields_once(locker.acquire("a")).unwrap();
        assert!(assert_yields_once(locker.try_acquire("a")).unwrap().is_none());
        assert_yields_once(locker.inspect("a")).unwrap();
        assert_yields_once(backend.summary(guard.key())).unwrap();
        assert_yields_once(backend.admin().unwrap().list(&ListRequest::new("").unwrap())).unwrap();
        assert_yields_once(guard.extend(Duration::from_secs(60))).unwrap().or_lost().unwrap();
        assert_eq!(assert_yields_once(guard.downgrade()).unwrap(), Downgrade::Downgraded);
        assert_yields_once(guard.finish()).unwrap();
        assert_yields_once(locker.revoke("a")).unwrap();

        backend.fail_next(Error::new(ErrorKind::Unavailable, Effect::None, "injected"));
        assert_yields_once(locker.try_acquire("a")).unwrap_err();
    }
}

#[tokio::test(start_paused = true)]
async fn request_that_is_cancelled_in_its_yield_leaves_no_lease_or_hold() {
    let locker = Locker::new(MemoryBackend::paused());

    for min_hold in [Duration::ZERO, Duration::from_secs(600)] {
        let request = locker.lock("k").min_hold(min_hold);
        assert!(request.clone().acquire().now_or_never().is_none());
        locker.lock("k").fail_fast().await.unwrap().finish().await.unwrap();

        assert!(request.try_acquire().now_or_never().is_none());
        locker.lock("k").fail_fast().await.unwrap().finish().await.unwrap();
    }
}

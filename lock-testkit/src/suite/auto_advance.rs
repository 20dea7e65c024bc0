//! Advances a virtual clock automatically, for a backend whose calls take time on it.
//!
//! A case normally advances the clock itself, but cannot do so while it awaits a response.

use std::{convert::Infallible, future::poll_fn, pin::pin, time::Duration};

use futures::{
    StreamExt as _,
    future::{Either, select},
    stream::FuturesUnordered,
};
use leasehold::{
    Clock as _, Holder, LeaseId, ListRequest, LockBackend, LockKey, Result, Timestamp, Ttl,
    VirtualClock,
    backend::{AcquireRequest, ExtendRequest, Grant, ResumeRequest, TryAcquire},
    runtime::OsEntropy,
};

use super::{Running, TestTime};
use crate::call::Request;

/// Returns the virtual clock if it must advance automatically.
///
/// In that case, also switches `running` to the rules of real time, because a case cannot know at
/// which instant a call takes effect.
pub(super) async fn enable_if_needed<B: LockBackend>(
    running: &mut Running<B>,
) -> Option<VirtualClock> {
    let TestTime::Virtual(clock) = &running.time else { return None };
    let clock = clock.clone();
    if !calls_take_time(&running.backend, &clock).await {
        return None;
    }

    running.time = TestTime::Real;
    Some(clock)
}

/// Runs `case`. If there is a `clock`, it jumps to the next timer whenever all tasks are idle.
pub(super) async fn run<T>(clock: Option<VirtualClock>, case: impl Future<Output = T>) -> T {
    let Some(clock) = clock else { return case.await };

    // The clock considers a task idle unless it reads the time, even if it has only yielded. So
    // every poll reads it, and `FuturesUnordered` ensures that the case is polled only when woken.
    let mut case = pin!(case);
    let mut case = FuturesUnordered::from_iter([poll_fn(|context| {
        let _now = clock.now();
        case.as_mut().poll(context)
    })]);

    match select(case.select_next_some(), pin!(advance_forever(&clock))).await {
        Either::Left((output, _)) => output,
        Either::Right((never, _)) => match never {},
    }
}

async fn advance_forever(clock: &VirtualClock) -> Infallible {
    loop {
        clock.settle().await;
        if let Some(next) = clock.next_deadline() {
            clock.jump_to(next);
        }
    }
}

/// Returns whether any call of the backend sleeps on `clock`.
async fn calls_take_time(backend: &impl LockBackend, clock: &VirtualClock) -> bool {
    clock.settle().await;
    let timers_before = clock.timers();

    let calls = pin!(make_each_call(backend));
    match select(calls, pin!(clock.settle())).await {
        Either::Left(_) => false,
        // The calls set no timer, so they are waiting for a thread or a socket.
        Either::Right(((), calls)) if clock.timers() <= timers_before => {
            let _result = calls.await;
            false
        }
        Either::Right(((), calls)) => {
            let _result = run(Some(clock.clone()), calls).await;
            true
        }
    }
}

/// Makes one call of each kind, each on a fresh lease of an unused key. The results are ignored,
/// since the backend need not support them all.
async fn make_each_call(backend: &impl LockBackend) -> Result<()> {
    let ttl = Ttl::new(Duration::from_millis(500))?;
    let request = |key: &LockKey| -> Result<_> {
        let id = LeaseId::random(&OsEntropy);
        Ok(AcquireRequest::new(key.clone(), id, ttl).with_holder(Holder::new(id.to_string())?))
    };

    for index in 0.. {
        let key = LockKey::new(format!("conformance:{}", LeaseId::random(&OsEntropy)))?;
        let held = request(&key)?;
        let next = request(&key)?;
        let TryAcquire::Granted(Grant { token, .. }) = backend.try_acquire(&held).await? else {
            break;
        };

        let id = held.id();
        let ids_to_release = [id, next.id()];
        let lease = ExtendRequest { key: key.clone(), id, ttl };
        let calls = [
            Request::Inspect(key.clone()),
            Request::Summary(key.clone()),
            Request::List(ListRequest::new(key.as_str())?),
            Request::Acquire { request: held, deadline: Timestamp::ORIGIN },
            Request::Extend(lease.clone()),
            Request::ExtendMany { leases: vec![lease.clone()], deadline: Timestamp::MAX },
            Request::Detach(lease),
            Request::Resume(ResumeRequest::new(id, next)?),
            Request::Raise { key: key.clone(), id, token },
            Request::Downgrade { key: key.clone(), id },
            Request::KeepPermits { key: key.clone(), id, permits: 1 },
            Request::RevokeLease { key: key.clone(), token },
            Request::Revoke(key.clone()),
        ];
        let _result = calls[index].send_to(backend).await;

        for id in ids_to_release {
            backend.release(&key, id).await?;
        }
        if index + 1 == calls.len() {
            break;
        }
    }

    backend.check_health().await.map(drop)
}

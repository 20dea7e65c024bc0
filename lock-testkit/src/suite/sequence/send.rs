//! Makes calls to the backend, and returns what is known of them.

use std::{future::poll_fn, pin::Pin, task::Poll, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{Effect, Error, ErrorKind, Release, Result, Timestamp, backend::AcquireRequest};

use super::{
    order::{Event, Known},
    reference::Change,
};
use crate::{
    call::{Request, Response},
    suite::trial::{Moment, Trial},
};

/// The pause before a call that failed is made again.
const RETRY: Duration = Duration::from_millis(20);

/// Makes a call. If it `may_fail`, it is repeated after an error that is retryable, except that a
/// try is given up, as a locker would.
pub(super) async fn send(trial: &Trial, call: &Request, may_fail: bool) -> Vec<Event> {
    let end = may_fail.then(|| trial.now() + trial.long().get() * 2);
    loop {
        match send_until_certain(trial, call, end).await {
            Some(events) => return events,
            None if matches!(call, Request::TryAcquire(_)) => return Vec::new(),
            None => trial.idle(RETRY).await,
        }
    }
}

/// Makes a call that may fail until `end`, and repeats it only if it may have taken effect. `None`
/// if its error says that it has not: the keys must then be as they were.
pub(super) async fn send_until_certain(
    trial: &Trial,
    call: &Request,
    end: Option<Timestamp>,
) -> Option<Vec<Event>> {
    let first = trial.moment();
    let mut failed = false;
    loop {
        let from = trial.moment();
        let answer = call.send_to(&*trial.backend).boxed().await;
        if !(is_retryable(&answer) && end.is_some_and(|end| trial.now() < end)) {
            let mut events = Vec::from_iter(failed.then(|| perhaps(trial, call, first)));
            if !is_optional_and_missing(call, &answer) {
                // A backend that sends a release again on a new connection can't know whether its
                // first copy or an earlier release has ended the lease.
                let is_open = trial.has_restarted()
                    && matches!(answer, Ok(Response::Release(Release::Released)));
                let known = if is_open { Known::Happened } else { Known::Answer(answer) };
                events.push(Event {
                    change: Change::Call(call.clone()),
                    from,
                    to: trial.moment(),
                    known,
                });
            }
            return Some(events);
        }
        if !failed && had_no_effect(&answer) {
            return None;
        }
        if let Request::TryAcquire(request) = call {
            let mut events = give_up(trial, request, true).await;
            events.push(perhaps(trial, call, first));
            return Some(events);
        }
        failed = true;
        trial.idle(RETRY).await;
    }
}

/// Releases the id of a request that may have been granted or not.
pub(super) fn give_up<'a>(
    trial: &'a Trial,
    request: &'a AcquireRequest,
    may_fail: bool,
) -> BoxFuture<'a, Vec<Event>> {
    Box::pin(async move {
        let mut events = Vec::new();
        for key in request.keys() {
            let release = Request::Release { key: key.clone(), id: request.id() };
            events.extend(send(trial, &release, may_fail).await);
        }
        events.iter_mut().for_each(Event::forget_whether_released);
        events
    })
}

/// A call that began at `from`, and may have taken effect by now.
pub(super) fn perhaps(trial: &Trial, call: &Request, from: Moment) -> Event {
    Event { change: Change::Call(call.clone()), from, to: trial.moment(), known: Known::Nothing }
}

impl Event {
    /// Accepts either outcome, if this is a release.
    pub(super) fn forget_whether_released(&mut self) {
        if matches!(self.known, Known::Answer(Ok(Response::Release(_)))) {
            self.known = Known::Happened;
        }
    }
}

fn is_retryable(answer: &Result<Response>) -> bool {
    match answer {
        Ok(Response::ExtendMany(each)) => {
            each.iter().any(|one| one.as_ref().is_err_and(Error::is_retryable))
        }
        Ok(_) => false,
        Err(error) => error.is_retryable(),
    }
}

pub(in crate::suite) fn had_no_effect(answer: &Result<Response>) -> bool {
    let says_so = |error: &Error| error.effect() == Effect::None;
    match answer {
        Ok(Response::ExtendMany(each)) => each.iter().all(|one| one.as_ref().is_err_and(says_so)),
        _ => answer.as_ref().is_err_and(says_so),
    }
}

/// Whether a backend has left out `keep_permits`, as it may.
fn is_optional_and_missing(call: &Request, answer: &Result<Response>) -> bool {
    let missing = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unsupported);
    missing && matches!(call, Request::KeepPermits { .. })
}

/// Awaits `call` until it has been polled so many times, or has ended.
pub(super) async fn poll_times(mut call: Pin<&mut (impl Future<Output = ()> + Send)>, polls: u32) {
    let mut left = polls;
    poll_fn(|context| {
        left = left.saturating_sub(1);
        let ended = call.as_mut().poll(context).is_ready();
        if ended || left == 0 { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

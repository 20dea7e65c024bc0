//! Sends calls to the backend, retries them after a restart, and turns the results into events.

use std::{future::poll_fn, pin::Pin, task::Poll, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{Effect, Error, ErrorKind, Release, Result, Timestamp, backend::AcquireRequest};

use super::{
    linearize::{Event, Outcome},
    model::Change,
};
use crate::{
    call::{Request, Response},
    suite::trial::{Moment, Trial},
};

const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Sends `call`. If it `may_fail`, retries it after a retryable error. A failed `try_acquire` is
/// abandoned instead, as it would be by a `Locker`.
pub(super) async fn send(trial: &Trial, call: &Request, may_fail: bool) -> Vec<Event> {
    let deadline = may_fail.then(|| trial.now() + trial.long_ttl().get() * 2);
    loop {
        match send_until_certain(trial, call, deadline).await {
            Some(events) => return events,
            None if matches!(call, Request::TryAcquire(_)) => return Vec::new(),
            None => trial.sleep(RETRY_DELAY).await,
        }
    }
}

/// Sends `call`, and retries it while its effect is unknown, until `deadline` if there is one.
///
/// Returns `None` if the first attempt fails without effect, so that the keys must be unchanged.
pub(super) async fn send_until_certain(
    trial: &Trial,
    call: &Request,
    deadline: Option<Timestamp>,
) -> Option<Vec<Event>> {
    let first_attempt = trial.moment();
    let mut has_failed = false;

    loop {
        let from = trial.moment();
        let response = call.send_to(&*trial.backend).boxed().await;

        let can_retry =
            is_retryable(&response) && deadline.is_some_and(|deadline| trial.now() < deadline);
        if !can_retry {
            let mut events =
                Vec::from_iter(has_failed.then(|| uncertain_event(trial, call, first_attempt)));
            if !is_optional_and_missing(call, &response) {
                // A backend that resends a release after reconnecting cannot tell whether its first
                // attempt or an earlier release ended the lease.
                let is_ambiguous = trial.has_restarted()
                    && matches!(response, Ok(Response::Release(Release::Released)));
                let outcome =
                    if is_ambiguous { Outcome::Applied } else { Outcome::Returned(response) };
                events.push(Event {
                    change: Change::Call(call.clone()),
                    from,
                    to: trial.moment(),
                    outcome,
                });
            }
            return Some(events);
        }

        if !has_failed && had_no_effect(&response) {
            return None;
        }
        if let Request::TryAcquire(request) = call {
            let mut events = abandon(trial, request, true).await;
            events.push(uncertain_event(trial, call, first_attempt));
            return Some(events);
        }

        has_failed = true;
        trial.sleep(RETRY_DELAY).await;
    }
}

/// Releases the id of `request` on all its keys, whether or not it was granted.
pub(super) fn abandon<'a>(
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

        events.iter_mut().for_each(Event::ignore_release_result);
        events
    })
}

/// Returns the event for a call that started at `from`, and may have taken effect by now.
pub(super) fn uncertain_event(trial: &Trial, call: &Request, from: Moment) -> Event {
    Event {
        change: Change::Call(call.clone()),
        from,
        to: trial.moment(),
        outcome: Outcome::Unknown,
    }
}

impl Event {
    /// If this is a release, accepts both `Released` and `NotHeld` as its response.
    pub(super) fn ignore_release_result(&mut self) {
        if matches!(self.outcome, Outcome::Returned(Ok(Response::Release(_)))) {
            self.outcome = Outcome::Applied;
        }
    }
}

fn is_retryable(response: &Result<Response>) -> bool {
    match response {
        Ok(Response::ExtendMany(results)) => {
            results.iter().any(|result| result.as_ref().is_err_and(Error::is_retryable))
        }
        Ok(_) => false,
        Err(error) => error.is_retryable(),
    }
}

/// Returns whether the call, or every entry of a batch, failed with `Effect::None`.
pub(in crate::suite) fn had_no_effect(response: &Result<Response>) -> bool {
    let is_without_effect = |error: &Error| error.effect() == Effect::None;
    match response {
        Ok(Response::ExtendMany(results)) => {
            results.iter().all(|result| result.as_ref().is_err_and(is_without_effect))
        }
        _ => response.as_ref().is_err_and(is_without_effect),
    }
}

/// Returns whether the backend rejected `keep_permits` as unsupported, which is allowed.
fn is_optional_and_missing(call: &Request, response: &Result<Response>) -> bool {
    let missing = response.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unsupported);
    missing && matches!(call, Request::KeepPermits { .. })
}

/// Awaits `call` until it completes or has been polled `polls` times.
pub(super) async fn poll_times(mut call: Pin<&mut (impl Future<Output = ()> + Send)>, polls: u32) {
    let mut polls_left = polls;
    poll_fn(|context| {
        polls_left = polls_left.saturating_sub(1);
        let completed = call.as_mut().poll(context).is_ready();
        if completed || polls_left == 0 { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

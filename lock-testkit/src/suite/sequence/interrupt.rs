//! Steps in which a call is interrupted by an expiry, by other calls, or by a dropped waiter.
//!
//! There are two techniques. A *suspended* call is polled a few times, and resumed after the
//! interruption, which splits an operation that runs in the caller's task. A *racing* call runs
//! concurrently with the interruption, which also reaches a backend that works in the background.

use std::{pin::pin, time::Duration};

use futures::future::{Either, join, maybe_done, select};
use leasehold::{
    Capability, LockKey, Mode, Timestamp,
    backend::{AcquireRequest, TryAcquire},
};

use super::{
    arguments::{DescribedCall, Target, semaphore_mode},
    linearize::{Event, Outcome},
    model::Change,
    player::Player,
    send::{abandon, poll_times, send},
    step::{Interruption, KEY_COUNT, Rng, Verb},
};
use crate::{
    call::{Request, Response},
    suite::trial::{Moment, Trial},
};

/// An estimate of when a short lease expires.
#[derive(Clone, Copy)]
struct Expiry {
    likely: Timestamp,
    latest: Timestamp,
    /// The duration of the call that acquired the lease.
    latency: Duration,
}

impl Player<'_> {
    /// Acquires a new lease, queues up to two waiters behind it, and interrupts a call on it.
    pub(super) async fn interrupt(
        &mut self,
        verb: Verb,
        interruption: Interruption,
        rng: &mut Rng,
    ) -> Result<(), String> {
        let trial = self.trial;
        let expires = interruption == Interruption::Expiry;
        let request = self.grantable_request(verb, expires, rng).await?;
        let target = Target::first_key(request);

        self.begin_round();
        let (mut events, expiry) = self.acquire_target(&target.request, expires).await?;
        if self.observed.token(&target.key, target.request.holder()).is_none() {
            return self.finish_round(&events).await;
        }

        // A `revoke` gets no waiters. One whose grant is revoked before it learns of it may either
        // return the grant or keep waiting, so the model could not predict its result.
        let can_queue = trial.has(Capability::Queue) && verb != Verb::Revoke;
        let waiters = if can_queue { rng.choose([0, 0, 1, 1, 2]) } else { 0 };
        for index in 0..waiters {
            let request = self.rival_request(&target, index > 0, rng);
            events.push(self.start_wait(request).await?);
        }

        // The first of two waiters ignores its wake-up and is dropped later, which must not block
        // the second.
        let dropped = (waiters == 2).then(|| self.waiters.len() - 2);
        if let Some(index) = dropped {
            self.waiters[index].suspend(trial);
            self.call_log.push("stop polling the first of these acquires".to_owned());
        }

        // Choose the call, and the calls that interrupt it.
        let DescribedCall { call, description } = self.call_or_release(verb, &target, rng);
        let mut others = Vec::new();
        if !expires {
            let revoke = if waiters == 0 { Verb::Revoke } else { Verb::Release };
            let verb = rng.choose([revoke, revoke, Verb::Release, Verb::Resume, Verb::Extend]);
            others.push(self.call_or_release(verb, &target, rng));
        }
        others.push(self.call_or_release(Verb::Try, &target, rng));
        let (others, meanwhile): (Vec<_>, Vec<_>) =
            others.into_iter().map(|other| (other.call, other.description)).unzip();
        let meanwhile =
            format!("{}{}", if expires { "it ends; " } else { "" }, meanwhile.join("; "));

        // Suspend the call after this many polls, or let it race.
        let polls = rng.choose([Some(1), Some(1), Some(2), None, None]);
        let technique =
            polls.map_or("racing".to_owned(), |polls| format!("suspended after {polls} polls"));
        self.call_log.push(format!("{description}, {technique}; meanwhile: {meanwhile}"));
        let call_events = match polls {
            Some(polls) => run_suspended(trial, &call, polls, expiry, &others).await,
            None => run_racing(trial, &call, expiry, &others, rng).await,
        };
        events.extend(relax_concurrent(call_events));

        let dropped_request = dropped.map(|index| self.waiters[index].request.clone());
        events.extend(dropped.map(|index| self.drop_wait(index)));
        if let Some(expiry) = expiry {
            trial.sleep_until(expiry.latest).await;
        }
        self.finish_round(&events).await?;

        // The dropped waiter may have been granted the key, so release its id as a `Locker` would.
        let Some(request) = dropped_request else { return Ok(()) };
        self.begin_round();
        self.call_log.push(format!("release {}", request.holder()));
        self.may_settle_late = true;
        let events = abandon(trial, &request, trial.has_restarted()).await;
        self.finish_round(&events).await
    }

    /// Generates a request in a mode that suits `verb`. If no key would grant it, clears one.
    async fn grantable_request(
        &mut self,
        verb: Verb,
        short: bool,
        rng: &mut Rng,
    ) -> Result<AcquireRequest, String> {
        let index = rng.below(KEY_COUNT);
        let (mode, permits) = match verb {
            Verb::Downgrade | Verb::Raise | Verb::Resume => (Mode::Exclusive, 1),
            Verb::KeepPermits => (semaphore_mode(6), 3),
            _ => (self.random_mode(index, rng), rng.choose([1, 2])),
        };
        let ttl = if short { self.trial.short_ttl() } else { self.random_ttl(rng) };

        let request_for =
            |key: &LockKey| self.with_supported_mode(self.trial.request(key, ttl), mode, permits);
        let mut requests = self.keys.iter().cycle().skip(index).take(KEY_COUNT).map(request_for);
        let grantable = requests.find(|request| self.model.would_grant(request));
        let request = grantable.unwrap_or_else(|| request_for(&self.keys[index]));

        if !self.model.would_grant(&request) {
            self.clear(request.key()).await?;
        }
        Ok(self.register(request))
    }

    /// Calls `try_acquire`. If the lease `expires` in this round, the events include its expiry.
    async fn acquire_target(
        &mut self,
        request: &AcquireRequest,
        expires: bool,
    ) -> Result<(Vec<Event>, Option<Expiry>), String> {
        let trial = self.trial;
        let ttl = request.ttl().get();
        let sent = trial.now();

        let DescribedCall { call, description } = self.try_acquire_call(request.clone());
        self.call_log.push(description);
        let mut events = send(trial, &call, trial.has_restarted()).await;
        self.record_responses(&events)?;
        if !expires || self.observed.token(request.key(), request.holder()).is_none() {
            return Ok((events, None));
        }

        let latency = trial.now().since(sent);
        let latest = trial.now() + ttl + trial.slack(ttl);
        events.push(Event {
            change: Change::AdvanceTo(self.model.now + ttl),
            from: Moment::at(sent + ttl * 19 / 20).max(trial.moment()),
            to: Moment::at(latest),
            outcome: Outcome::Applied,
        });
        Ok((events, Some(Expiry { likely: sent + ttl + latency / 2, latest, latency })))
    }

    /// Generates the other client's request for the key of `target`. It is usually exclusive.
    fn rival_request(&mut self, target: &Target, any_mode: bool, rng: &mut Rng) -> AcquireRequest {
        let mode = if any_mode && rng.one_in(4) { target.request.mode() } else { Mode::Exclusive };
        let request = self.trial.request(&target.key, self.random_ttl(rng));
        let request = self.with_supported_mode(request, mode, 1);

        self.trial.assign_to_other_client(request.id(), target.request.id());
        self.register(request)
    }

    /// Builds the call for `verb` on `target`, or a release if the backend does not support it.
    fn call_or_release(&mut self, verb: Verb, target: &Target, rng: &mut Rng) -> DescribedCall {
        if verb == Verb::Try {
            let request = self.rival_request(target, true, rng);
            return self.try_acquire_call(request);
        }

        self.build_call(verb, target, &[], rng).unwrap_or_else(|| self.release_call(target))
    }
}

/// Discards the responses that the contract leaves unspecified when calls overlap.
pub(super) fn relax_concurrent(mut events: Vec<Event>) -> Vec<Event> {
    // Two attempts may reject each other, and a waiter may be about to take its turn.
    let is_held = |event: &Event| {
        matches!(event.outcome, Outcome::Returned(Ok(Response::TryAcquire(TryAcquire::Held(_)))))
    };
    events.retain(|event| !is_held(event));

    // Concurrent releases of one lease may all report `Released`.
    let is_release = |event: &&Event| matches!(event.change, Change::Call(Request::Release { .. }));
    if events.iter().filter(is_release).count() > 1 {
        events.iter_mut().for_each(Event::ignore_release_result);
    }
    events
}

/// Polls `call` a few times, lets the lease expire and `others` run, and then resumes it.
async fn run_suspended(
    trial: &Trial,
    call: &Request,
    polls: u32,
    expiry: Option<Expiry>,
    others: &[Request],
) -> Vec<Event> {
    // The call may fail, because its timeout runs while it is suspended.
    let mut call = pin!(maybe_done(send(trial, call, true)));
    poll_times(call.as_mut(), polls).await;
    if let Some(expiry) = expiry {
        trial.sleep_until(expiry.latest).await;
    }

    let mut events = Vec::new();
    for other in others {
        let other = pin!(send(trial, other, trial.has_restarted()));
        events.extend(match select(other, pin!(trial.settle_fully())).await {
            Either::Left((call_events, _)) => call_events,
            // The suspended call may hold a connection or a mutex that the other one needs.
            Either::Right(((), other)) => join(other, call.as_mut()).await.0,
        });
    }

    trial.settle_briefly().await;
    call.as_mut().await;
    events.extend(call.take_output().unwrap_or_default());
    events
}

/// Runs `call` concurrently with `others`. If the lease expires, both are timed for that instant.
async fn run_racing(
    trial: &Trial,
    call: &Request,
    expiry: Option<Expiry>,
    others: &[Request],
    rng: &mut Rng,
) -> Vec<Event> {
    if let Some(Expiry { likely, latency, .. }) = expiry {
        let lead = (latency + Duration::from_millis(1)) * rng.choose([1, 2, 4]) / 2;
        trial.sleep_until(likely.before(lead)).await;
    }

    let may_fail = trial.has_restarted();
    let call_is_first = rng.one_in(2);
    let call = send(trial, call, may_fail);
    let others = async {
        if let Some(expiry) = expiry {
            trial.sleep_until(expiry.likely).await;
        }
        let mut events = Vec::new();
        for other in others {
            events.extend(send(trial, other, may_fail).await);
        }
        events
    };

    let (first, second) =
        if call_is_first { join(call, others).await } else { join(others, call).await };
    [first, second].concat()
}

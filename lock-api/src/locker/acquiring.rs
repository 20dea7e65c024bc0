//! Sends the request for a lease. If the caller is gone before it has the guard, the lease is
//! released in the background.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use futures::future::{Either, select};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use super::{
    Guard,
    contention::{Conflict, add_key_at_fault, quarantine_error},
    core::Core,
    handover,
    request::CheckedRequest,
};
use crate::{
    Acquire, Backoff, ContentionReason, Effect, Error, ErrorKind, Grant, Held, LockBackend,
    LockKey, Result, ResumeRequest, Timestamp, TryAcquire,
    backend::poll_acquire_with,
    lease::{End, record::Record},
    observe::{AcquisitionReport, Outcome},
};

/// The first renewal of a lease comes earlier by a random share of the renewal interval, between 0
/// and this. Otherwise, leases that were granted together would always be renewed together.
const MAX_RENEWAL_JITTER: f64 = 0.2;

/// What the backend decided: the guard, or what was in the way. `Conflict` is boxed: it is large,
/// and would make the result of every grant as large.
type Decision<G> = std::result::Result<G, Box<Conflict>>;

/// The guard, and when its grant arrived.
type TimedGuard<B> = (Guard<B>, Timestamp);

/// What to do if one of several keys is held.
#[derive(Clone, Copy)]
enum IfHeld {
    /// Find out which key it is. This takes one more request for each key.
    FindKey,
    ReturnAtOnce,
}

impl<B: LockBackend + ?Sized> CheckedRequest<B> {
    pub(super) async fn acquire(self) -> Result<Guard<B>> {
        let (core, waits) = (Arc::clone(&self.core), self.waits());
        let decision = self.ask_backend(IfHeld::FindKey).await?;
        decision.map_err(|conflict| conflict.into_error(&core, waits))
    }

    pub(super) async fn try_acquire(mut self) -> Result<Option<Guard<B>>> {
        self.deadline = self.started; // does not wait
        Ok(self.ask_backend(IfHeld::ReturnAtOnce).await?.ok())
    }

    /// Whether the request waits for a key that is held. Otherwise it is tried once.
    fn waits(&self) -> bool {
        self.deadline > self.started
    }

    /// Asks the backend for the lease, and reports the acquisition in metrics and traces.
    async fn ask_backend(self, if_held: IfHeld) -> Result<Decision<Guard<B>>> {
        let waits = self.waits();
        let Self { core, record, started, deadline, backoff, resumes } = self;
        let (keys, name_in_metrics) = (record.keys(), record.name_in_metrics());
        let report =
            AcquisitionReport::begin(core.runtime(), keys, name_in_metrics, started, waits);
        // Pinned here, so that `instrument` wraps a pointer, not the whole future.
        let acquiring = pin!(async {
            let pending = PendingAcquisition::register(&core, &record, started)?;
            if let Some(request) = &resumes {
                Box::pin(pending.resume(request, deadline, backoff.as_deref())).await
            } else if waits {
                pending.wait(deadline, backoff.as_deref()).await
            } else {
                pending.try_once().await
            }
        });
        let decision = match acquiring.instrument(report.span()).await {
            // After a start or a failover the server is in quarantine: for a while it grants no new
            // locks, even if nobody holds the key. The caller gets an error. If told that the key
            // is held, the caller might leave the work to the holder, but there may be none.
            Ok(Err(conflict)) if conflict.held.reason == ContentionReason::Quarantine => {
                Err(quarantine_error(record.request().key(), conflict.held))
            }
            // Here and in the next case the future is boxed, since it is large and rarely needed.
            Ok(Err(conflict)) if matches!(if_held, IfHeld::FindKey) => {
                let with_key = Box::pin(conflict.find_key(&core, record.request())).await;
                Ok(Err(Box::new(with_key)))
            }
            Err(error) => Err(Box::pin(add_key_at_fault(&core, record.request(), error)).await),
            decision => decision,
        };
        let now = || core.runtime().now();
        match &decision {
            Ok(Ok((guard, arrived))) => report.end(*arrived, &Outcome::Granted(guard.token())),
            Ok(Err(conflict)) => {
                let key = conflict.key.as_ref();
                report.end(now(), &Outcome::Held(key, &conflict.held));
            }
            Err(error) => report.end(now(), &Outcome::Failed(error)),
        }
        Ok(decision?.map(|(guard, _arrived)| guard))
    }
}

/// An acquisition that has no guard yet.
struct PendingAcquisition<'a, B: LockBackend + ?Sized> {
    core: &'a Arc<Core<B>>,
    record: &'a Arc<Record>,
    /// An instant before anything was sent.
    started: Timestamp,
    /// Whether the lease must be released when this is dropped: the backend may have granted it, or
    /// may still grant it.
    needs_release: bool,
}

impl<'a, B: LockBackend + ?Sized> PendingAcquisition<'a, B> {
    /// Registers the lease with the keeper, which renews leases and reports their loss. Nothing is
    /// sent yet.
    fn register(
        core: &'a Arc<Core<B>>,
        record: &'a Arc<Record>,
        started: Timestamp,
    ) -> Result<Self> {
        core.start();
        core.keeper.register(Arc::clone(record));
        let pending = Self { core, record, started, needs_release: false };
        // Checked after the registration, so that a shutdown that begins later finds the lease and
        // waits for its end.
        if core.closing.is_cancelled() {
            return Err(closed(Effect::None).with_key(pending.key()));
        }
        Ok(pending)
    }

    async fn wait(
        mut self,
        deadline: Timestamp,
        backoff: Option<&Backoff>,
    ) -> Result<Decision<TimedGuard<B>>> {
        let (core, request) = (self.core, self.record.request());
        let acquiring = pin!(async {
            match backoff {
                // Boxed, since it is large and rarely needed.
                Some(policy) => {
                    Box::pin(poll_acquire_with(core.backend(), request, deadline, policy)).await
                }
                None => core.backend().acquire(request, deadline).await,
            }
        });
        let timeout = deadline.since(self.started) + core.config().op_timeout_for(request.ttl());
        match self.send(timeout, acquiring).await? {
            Acquire::Granted(grant) => self.granted(&grant).map(Ok),
            Acquire::TimedOut(held) => Ok(Err(self.not_granted(held))),
        }
    }

    async fn try_once(mut self) -> Result<Decision<TimedGuard<B>>> {
        let (core, request) = (self.core, self.record.request());
        let timeout = core.config().op_timeout_for(request.ttl());
        let trying = core.backend().try_acquire(request);
        // The reaper sends releases in the background. Those that it has not sent yet go first: one
        // of them may free the key.
        let trying = pin!(core.reaper.send_after_releases(core.runtime(), request.keys(), trying));
        match self.send(timeout, trying).await? {
            TryAcquire::Granted(grant) => self.granted(&grant).map(Ok),
            TryAcquire::Held(held) => Ok(Err(self.not_granted(held))),
        }
    }

    async fn resume(
        mut self,
        request: &ResumeRequest,
        deadline: Timestamp,
        backoff: Option<&Backoff>,
    ) -> Result<Decision<TimedGuard<B>>> {
        let policy = backoff.copied().unwrap_or_default();
        let resuming = handover::resume(self.core, request, deadline, policy);
        let grant = self.answer(pin!(resuming)).await?;
        self.granted(&grant).map(Ok)
    }

    /// Sends the request, and waits for the answer until `timeout` is over or the locker is shut
    /// down.
    async fn send<T>(
        &mut self,
        timeout: Duration,
        request: impl Future<Output = Result<T>> + Send,
    ) -> Result<T> {
        let core = self.core;
        self.answer(pin!(core.within(timeout, "acquire", request))).await
    }

    /// Waits for the answer until the locker is shut down.
    async fn answer<T>(
        &mut self,
        answer: Pin<&mut (impl Future<Output = Result<T>> + Send)>,
    ) -> Result<T> {
        self.needs_release = true;
        unless_closing(&self.core.closing, answer).await.map_err(|error| {
            self.needs_release = error.effect() == Effect::Unknown;
            error.with_key_if_missing(self.key())
        })
    }

    fn key(&self) -> &'a LockKey {
        self.record.request().key()
    }

    /// Returns why the backend did not grant the request. The request certainly holds nothing and
    /// no longer waits.
    fn not_granted(mut self, held: Held) -> Box<Conflict> {
        self.needs_release = false;
        Box::new(Conflict::of(self.record.request(), held))
    }

    /// Makes the guard, unless the grant can't be used.
    fn granted(mut self, grant: &Grant) -> Result<TimedGuard<B>> {
        // A shutdown that has already begun could miss a guard that is made now.
        if self.core.closing.is_cancelled() {
            return Err(closed(Effect::Unknown).with_key(self.key()));
        }
        let arrived = self.core.runtime().now();
        self.core.seen_tokens.check(self.record.request(), grant, self.started, arrived)?;
        self.check_validity(grant, arrived)?;
        self.record
            .granted(grant, arrived, || self.core.runtime().entropy().unit() * MAX_RENEWAL_JITTER);
        self.core.keeper.granted(self.record.id(), grant.since);
        self.needs_release = false;
        let guard = Guard::new(Arc::clone(self.core), Arc::clone(self.record));
        Ok((guard, arrived))
    }

    /// Refuses a grant that arrives when the lease has already run out.
    fn check_validity(&self, grant: &Grant, now: Timestamp) -> Result<()> {
        if now < self.core.config().drift().valid_until(grant.since, grant.ttl) {
            return Ok(());
        }
        let message = "the grant took longer to arrive than it was valid for";
        let error = Error::new(ErrorKind::Unavailable, Effect::Unknown, message);
        Err(error.with_operation("acquire").with_key(self.key()))
    }
}

impl<B: LockBackend + ?Sized> Drop for PendingAcquisition<'_, B> {
    fn drop(&mut self) {
        let has_guard = self.record.token().is_some();
        if has_guard {
            return;
        }
        // Makes a shutdown wait until the release below has been handed to the reaper.
        let _pending = self.core.reaper.count_as_pending();
        self.core.keeper.forget(self.record.id());
        self.record.end(End::Released, self.core.runtime().now());
        // A backend that was never connected has sent nothing.
        if self.needs_release && self.core.backend().first_connection().is_none() {
            self.core.release_orphaned(self.record);
        }
    }
}

/// Waits for the answer, or until the locker is shut down.
async fn unless_closing<T>(
    closing: &CancellationToken,
    answer: Pin<&mut impl Future<Output = Result<T>>>,
) -> Result<T> {
    // The shutdown is polled first, so that a closed locker receives no grant.
    match select(pin!(closing.cancelled()), answer).await {
        Either::Left(((), _)) => Err(closed(Effect::Unknown)),
        Either::Right((answer, _)) => answer,
    }
}

pub(super) fn closed(effect: Effect) -> Error {
    Error::new(ErrorKind::Closed, effect, "the locker was shut down")
}

//! The operations that every backend has.

use std::{future::poll_fn, pin::Pin, task::Poll, time::Duration};

use async_trait::async_trait;
use leasehold::{
    __internal::with_call_order,
    Capabilities, Capability, Effect, Error, Extension, HealthReport, KeyState, KeySummary,
    LeaseId, LockBackend, LockKey, Release, Result, Runtime, Timestamp, Ttl,
    backend::{
        Acquire, AcquireRequest, AdminBackend, BatchBackend, Connecting, DowngradeBackend,
        HandoverBackend, TryAcquire, VotingBackend, poll_acquire,
    },
};

use super::{MemoryBackend, Shared, respond, with_faults};
use crate::{state, wait::Wait, waiters::Wakers};

impl MemoryBackend {
    pub(super) fn extend_lease(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Extension {
        let Shared { runtime, keys, .. } = &*self.shared;
        let extension = keys.with_existing(runtime.clock(), key, |entry, now| {
            let (extension, wake_ups) = entry.state.extend(now, id, ttl);
            (extension, entry.waiters.wakers(&entry.state, &wake_ups))
        });
        extension.unwrap_or(Extension::Lost)
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for MemoryBackend {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        if self.injects_faults() {
            let work = |_| async { self.next_hop().try_acquire(request).await };
            let response = self.with_faults("try_acquire", request.keys(), None, work);
            return self.deliver(request, response).await;
        }

        let Shared { runtime, keys, .. } = &*self.shared;
        let outcome = if request.keys().len() > 1 {
            keys.with_all(runtime.clock(), request.keys(), |states, now| {
                state::try_acquire_all(now, request, states)
            })
        } else {
            keys.with(runtime.clock(), request.key(), |entry, now| {
                let (outcome, wake_ups) = entry.state.try_acquire(now, request);
                (outcome, entry.waiters.wakers(&entry.state, &wake_ups))
            })
        };

        let response = outcome.map_err(|refusal| {
            let error = Error::from(refusal).with_operation("try_acquire");
            error.with_key(request.key())
        });
        self.deliver(request, respond(response)).await
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        if self.injects_faults() {
            let work = |will_fail| async move {
                let deadline = if will_fail { Timestamp::ORIGIN } else { deadline };
                self.next_hop().acquire(request, deadline).await
            };
            let response = self.with_faults("acquire", request.keys(), Some(deadline), work);
            return self.deliver(request, response).await;
        }

        if request.keys().len() > 1 {
            return poll_acquire(self, request, deadline).await;
        }

        let Shared { runtime, keys, .. } = &*self.shared;
        let mut wait = Wait::new(keys, runtime.clock(), request, deadline);
        let result = match poll_fn(|context| Poll::Ready(Pin::new(&mut wait).poll(context))).await {
            Poll::Ready(response) => return self.deliver(request, respond(response)).await,
            Poll::Pending => wait.await,
        };

        // An outage that began during the wait keeps the response from its caller.
        if self.injects_faults() {
            let outage = async {
                let error = self.faults().outage(runtime, Some(deadline), Effect::Unknown).await;
                error.map_or(Ok(()), Err)
            };
            let delivered = Box::pin(self.deliver(request, outage)).await;
            delivered.map_err(|error| error.with_operation("acquire").with_key(request.key()))?;
        }
        result
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        with_faults!(self.extend(key, id, ttl), [key]);
        respond(Ok(self.extend_lease(key, id, ttl))).await
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        with_faults!(self.release(key, id), [key]);

        let Shared { runtime, keys, .. } = &*self.shared;
        let outcome = keys.with(runtime.clock(), key, |entry, now| {
            let (outcome, wake_ups) = entry.state.release(now, id);
            let mut wakers = entry.waiters.wakers(&entry.state, &wake_ups);
            entry.waiters.add_wakers_of(id, &mut wakers);
            (outcome, wakers)
        });
        respond(Ok(outcome)).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        with_faults!(self.inspect(key), [key]);

        let Shared { runtime, keys, .. } = &*self.shared;
        let state = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.inspect(now), Wakers::default())
        });
        respond(Ok(state.unwrap_or_default())).await
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        with_faults!(self.summary(key), [key]);

        let Shared { runtime, keys, .. } = &*self.shared;
        let summary = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.summary(now), Wakers::default())
        });
        respond(Ok(summary.unwrap_or_default())).await
    }

    fn capabilities(&self) -> Capabilities {
        let expiry_resolution = Duration::ZERO;
        with_call_order::<Self>(Capabilities::new(expiry_resolution)).with_all([
            Capability::Queue,
            Capability::Shared,
            Capability::SeveralKeys,
            Capability::MinHold,
            Capability::Admin,
            Capability::Batch,
            Capability::Downgrade,
        ])
    }

    fn runtime(&self) -> &Runtime {
        &self.shared.runtime
    }

    fn batch(&self) -> Option<&dyn BatchBackend> {
        Some(self)
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        Some(self)
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        Some(self)
    }

    async fn check_health(&self) -> Result<HealthReport> {
        with_faults!(self.check_health(), []);
        respond(Ok(HealthReport::new(Duration::ZERO, Duration::ZERO))).await
    }

    fn fence_name(&self, key: &LockKey) -> String {
        key.as_str().to_owned()
    }

    fn first_connection(&self) -> Option<Connecting<'_>> {
        None
    }

    /// Does nothing: this backend keeps no list of possible holders.
    async fn sign_off(&self) -> Result<()> {
        Ok(())
    }

    fn voter(&self) -> Option<&dyn VotingBackend> {
        Some(self)
    }

    fn handover(&self) -> Option<&dyn HandoverBackend> {
        Some(self)
    }

    fn inner_backend(&self) -> Option<&dyn LockBackend> {
        None
    }
}

//! Stores data in minimum holds, by acquiring a lease and releasing it at once, and reads it back.

use std::time::Duration;

use super::{Locker, contention::quarantine_error, core::Core};
use crate::{
    Contention, ContentionReason, Effect, KeyState, LockKey, Result, Ttl,
    backend::{AcquireRequest, TryAcquire},
    lease::{Terms, record::Record},
    observe,
};

impl Locker {
    /// Tries once for the lease and releases it, or returns what is in its way. After `Ok(None)`
    /// its minimum hold is in effect.
    ///
    /// Unlike an attempt for a guard, this waits for slow responses, and works during a shutdown.
    /// It is [a step of a call](super::steps), so it counts no failure.
    pub(crate) async fn touch(&self, request: AcquireRequest) -> Result<Option<Contention>> {
        let core = &*self.core;
        let key = request.key();
        let timeout = patient_timeout(core, request.ttl());
        let mut cleanup = Cleanup { core, request: Some(&request) };

        let response = core.within(timeout, "acquire", core.try_in_order(&request)).await;
        let rejection = match response {
            Ok(TryAcquire::Granted(_)) => {
                let releasing = core.backend().release(key, request.id());
                let response = core.within(timeout, "release", releasing).await;
                let released = response
                    .inspect_err(|error| observe::log_failure("release", Some(key), error))?;
                cleanup.dismiss();
                return released.or_lost().map(|()| None).map_err(|error| error.with_key(key));
            }
            Ok(TryAcquire::Held(held)) if held.reason == ContentionReason::Quarantine => {
                Err(quarantine_error(core, key, held))
            }
            Ok(TryAcquire::Held(held)) => Ok(Some(held)),
            Err(error) => Err(error.with_key_if_missing(key)),
        };

        if !rejection.as_ref().is_err_and(|error| error.effect() == Effect::Unknown) {
            cleanup.dismiss();
        }
        rejection.inspect_err(|error| {
            observe::log_failure("acquire", Some(key), error);
            observe::failed_attempt(error);
        })
    }

    /// Inspects a key, and waits as long for the response as a [`touch`](Self::touch) with `ttl`.
    pub(crate) async fn inspect_patiently(&self, key: &LockKey, ttl: Ttl) -> Result<KeyState> {
        let core = &*self.core;
        let state = core.within(patient_timeout(core, ttl), "inspect", core.backend().inspect(key));
        state.await.map_err(|error| {
            observe::log_failure("inspect", Some(key), &error);
            error.with_key_if_missing(key).with_effect(Effect::None)
        })
    }
}

fn patient_timeout(core: &Core, ttl: Ttl) -> Duration {
    core.config().op_timeout_for(ttl).max(ttl.get() / 3)
}

/// Releases in the background what the request may hold, unless it is dismissed.
struct Cleanup<'a> {
    core: &'a Core,
    request: Option<&'a AcquireRequest>,
}

impl Cleanup<'_> {
    const fn dismiss(&mut self) {
        self.request = None;
    }
}

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        let Some(request) = self.request else { return };
        let terms = Terms {
            ttl: request.ttl(),
            drift: self.core.config().drift(),
            expiring_before: Duration::ZERO,
            keep_alive: None,
        };
        self.core.release_orphaned(&Record::new(request.clone(), terms, None, 1));
    }
}

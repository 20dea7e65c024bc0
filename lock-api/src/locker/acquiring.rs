//! One acquisition, from its checked request to the guard or the error that its caller gets.

use std::{pin::pin, sync::Arc};

use futures::future::BoxFuture;
use tracing::Instrument as _;

use super::{
    Guard,
    contention::{add_key_at_fault, quarantine_error},
    core::Core,
    options::wait_for_server,
    pending::{Decision, PendingAcquisition},
    request::CheckedRequest,
};
use crate::{
    ContentionReason, Result,
    observe::{AcquisitionReport, Outcome},
};

/// What to do if one of several keys is held.
#[derive(Clone, Copy)]
enum IfHeld {
    /// Find out which key it is. This takes one more request for each key.
    FindKey,
    ReturnAtOnce,
}

impl CheckedRequest {
    pub(super) fn acquire(self) -> BoxFuture<'static, Result<Guard>> {
        let waits = self.waits();
        let started = self.started;
        Box::pin(self.ask_backend(IfHeld::FindKey, move |decision, core| {
            let error = match decision {
                Ok(Ok(guard)) => return Ok(guard),
                Ok(Err(conflict)) => conflict.into_error(core, waits),
                Err(error) => error,
            };
            Err(if waits { error.after_wait(core.runtime().now().since(started)) } else { error })
        }))
    }

    pub(super) fn try_acquire(mut self) -> BoxFuture<'static, Result<Option<Guard>>> {
        self.deadline = self.started; // does not wait
        Box::pin(self.ask_backend(IfHeld::ReturnAtOnce, |decision, _| Ok(decision?.ok())))
    }

    /// Whether the request waits for a key that is held. Otherwise it is tried once.
    fn waits(&self) -> bool {
        self.deadline > self.started
    }

    /// Asks the backend for the lease, and reports the acquisition in metrics and traces.
    /// `answer` makes the caller's result: a future around this one would copy it, and it is large.
    async fn ask_backend<T>(
        self,
        if_held: IfHeld,
        answer: impl FnOnce(Result<Decision<Guard>>, &Core) -> Result<T>,
    ) -> Result<T> {
        let waits = self.waits();
        let Self { core, record, started, deadline, backoff, resumes } = self;
        let (keys, name_in_metrics) = (record.keys(), record.name_in_metrics());
        let report =
            AcquisitionReport::begin(core.runtime().clock(), keys, name_in_metrics, started, waits);
        // Pinned here, so that `instrument` wraps a pointer, not the whole future.
        let acquiring = pin!(async {
            let mut pending = PendingAcquisition::register(&core, Arc::clone(&record), started)?;
            if let Some(request) = &resumes {
                Box::pin(pending.resume(request, deadline, backoff.as_deref())).await
            } else if waits {
                pending.wait(deadline, backoff.as_deref()).await
            } else if let Some(patience) = wait_for_server(record.request(), core.config()) {
                Box::pin(pending.try_until_answered(started + patience)).await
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
        answer(decision.map(|decision| decision.map(|(guard, _arrived)| guard)), &core)
    }
}

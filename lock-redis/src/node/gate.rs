//! The one place where an operation meets recovery.
//!
//! A release does not come here: it is sent in any case, and no holder relies on its answer. The
//! send queue puts grants and releases into the table of leases, in the order of their answers, so
//! that a blocked caller delays nothing. A waiter takes a grant that comes as a message only if it
//! needs no round, and otherwise asks for it here.

use std::sync::Arc;

use futures::future::BoxFuture;
use leasehold::{Effect, Result};

use super::link::Link;
use crate::{
    connection::Epoch,
    error::Again,
    recovery::{Intent, Outcome, Registration, Round, Verdict},
};

impl Link {
    /// Has `send` make one call for an operation, once recovery admits that. `send` returns the
    /// answer and its outcome, by which recovery judges whether the caller may have the answer.
    ///
    /// An error from [`Again`] says that the operation has done nothing, and should be repeated.
    #[expect(clippy::manual_async_fn, reason = "an `async fn` stores its arguments twice")]
    pub(crate) fn perform<T, F: Future<Output = Result<(T, Outcome)>>>(
        &self,
        intent: Intent,
        send: impl FnOnce(Arc<Epoch>) -> F,
    ) -> impl Future<Output = Result<(T, Verdict)>> {
        async move {
            let (epoch, registration) = (self.epoch(), self.registration());
            if let Some(registration) = registration
                && let Some(round) = registration.admit(&epoch, intent)?
            {
                let admitted = self.await_round(registration, &epoch, intent, round).await;
                if epoch.is_over() {
                    return Err(Again::Unsent.error());
                }
                admitted.map_err(|error| error.with_effect(Effect::None))?;
            }
            let (answer, outcome) = match send(Arc::clone(&epoch)).await {
                Err(error) if Again::Outdated.is_cause_of(&error) => {
                    self.refresh_in_background().await?;
                    return Err(error);
                }
                answered => answered?,
            };
            let Some(registration) = registration else { return Ok((answer, Verdict::Counts)) };
            let Some(round) = registration.judge(&epoch, outcome) else {
                return Ok((answer, Verdict::Counts));
            };
            match self.await_round(registration, &epoch, intent, round).await {
                Ok(Verdict::Outdated) => Err(Again::Outdated.error()),
                Ok(verdict) => Ok((answer, verdict)),
                Err(error) => Err(error.with_effect(Effect::Unknown)),
            }
        }
    }

    fn refresh_in_background(&self) -> BoxFuture<'_, Result<()>> {
        self.in_background(|link| async move { link.refresh_epoch().await })
    }

    /// Other rounds may wait for this one, so it runs where no blocked caller can hold it up. All
    /// operations but acquires are there already.
    fn await_round<'a>(
        &'a self,
        registration: &'a Arc<Registration>,
        epoch: &Arc<Epoch>,
        intent: Intent,
        round: Box<Round>,
    ) -> BoxFuture<'a, Result<Verdict>> {
        if intent != Intent::Acquire {
            return registration.run(self, epoch, round);
        }
        let (registration, epoch) = (Arc::clone(registration), Arc::clone(epoch));
        self.in_background(|link| async move { registration.run(&link, &epoch, round).await })
    }
}

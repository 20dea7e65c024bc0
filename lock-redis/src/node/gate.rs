//! The one place where an operation meets recovery.
//!
//! A release does not come here: it is sent in any case, and no holder relies on its response. The
//! send queue puts grants and releases into the table of leases, in the order of their responses,
//! so that a blocked caller delays nothing. A waiter takes a grant that comes as a message only if
//! it needs no round, and otherwise asks for it here.

use std::sync::Arc;

use futures::future::BoxFuture;
use leasehold::{Effect, Result};

use super::link::Link;
use crate::{
    connection::Epoch,
    error::RetryCause,
    recovery::{Intent, Outcome, Registration, Session, Verdict},
};

impl Link {
    /// Has `send` make one call for an operation, once recovery admits that. `send` returns the
    /// response and its outcome, by which recovery judges whether the caller may have the response.
    ///
    /// An error from [`RetryCause`] says that the operation has done nothing, and should be
    /// repeated.
    #[expect(clippy::manual_async_fn, reason = "an `async fn` stores its arguments twice")]
    pub(crate) fn perform<T, F: Future<Output = Result<(T, Outcome)>>>(
        &self,
        intent: Intent,
        send: impl FnOnce(Arc<Epoch>) -> F,
    ) -> impl Future<Output = Result<(T, Verdict)>> {
        async move {
            let epoch = self.epoch();
            if let Some(registration) = self.registration()
                && !registration.admits(&epoch, intent)?
            {
                let admitted = self
                    .run_round(registration, &epoch, intent, move |session| {
                        Box::pin(session.admit(intent))
                    })
                    .await;
                if epoch.is_over() {
                    return Err(RetryCause::Unsent.error());
                }
                admitted.map_err(|error| error.with_effect(Effect::None))?;
            }

            let (answer, judging) = match send(Arc::clone(&epoch)).await {
                Ok((answer, outcome)) => (answer, self.judge(&epoch, intent, outcome)),
                Err(error) if RetryCause::Outdated.is_cause_of(&error) => {
                    self.refresh_in_background().await?;
                    return Err(error);
                }
                Err(error) => return Err(error),
            };

            let Some(judging) = judging else { return Ok((answer, Verdict::Counts)) };
            match judging.await {
                Ok(Verdict::Outdated) => Err(RetryCause::Outdated.error()),
                Ok(verdict) => Ok((answer, verdict)),
                Err(error) => Err(error.with_effect(Effect::Unknown)),
            }
        }
    }

    /// Records an outcome, and returns the round that must judge it. `None` if the caller may have
    /// the response at once.
    fn judge(
        &self,
        epoch: &Arc<Epoch>,
        intent: Intent,
        outcome: Outcome,
    ) -> Option<BoxFuture<'_, Result<Verdict>>> {
        let registration = self.registration()?;
        let counts_at_once = registration.record(epoch, &outcome);
        if counts_at_once {
            return None;
        }

        Some(
            self.run_round(registration, epoch, intent, |session| Box::pin(session.judge(outcome))),
        )
    }

    fn refresh_in_background(&self) -> BoxFuture<'_, Result<()>> {
        self.in_background(|link| async move { link.refresh_epoch().await })
    }

    /// Runs a round on the backend's thread, since other rounds may wait for it, and a blocked
    /// caller must not hold them up. All operations but acquires are there already.
    fn run_round<'a, T: Send + 'static>(
        &'a self,
        registration: &'a Arc<Registration>,
        epoch: &Arc<Epoch>,
        intent: Intent,
        round: impl FnOnce(Session<'_>) -> BoxFuture<'_, T> + Send + 'static,
    ) -> BoxFuture<'a, T> {
        if intent != Intent::Acquire {
            return round(Session::new(registration, self, epoch));
        }

        let registration = Arc::clone(registration);
        let epoch = Arc::clone(epoch);
        self.in_background(
            |link| async move { round(Session::new(&registration, &link, &epoch)).await },
        )
    }
}

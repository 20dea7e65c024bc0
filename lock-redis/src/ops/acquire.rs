//! One question for a lease. It runs in its caller's future, which holds nothing while it waits.

use std::{pin::pin, sync::Arc};

use leasehold::{
    ContentionReason, Effect, Error, ErrorKind, Result, Timestamp,
    backend::{AcquireRequest, Grant, TryAcquire},
};

use super::{core::Core, dropped::About};
use crate::{
    args::{AcquireArgs, Ticket},
    connection::Epoch,
    node::{Acquiring, Called, Class, Decided, Link, Resend, unsure},
    recovery::{Intent, Outcome, Verdict},
    reply::AcquireReply,
};

/// The answer to an acquire.
pub(crate) struct Answered {
    /// A local instant before the call was sent. If the call was granted a lease, this is when the
    /// lease began.
    pub(crate) sent: Timestamp,
    /// The server's epoch when the call was sent.
    pub(crate) epoch: Arc<Epoch>,
    pub(crate) acquired: AcquireReply,
}

impl Answered {
    /// Why it got neither a lease nor a place in the queue.
    fn held(&self) -> Option<ContentionReason> {
        match &self.acquired {
            AcquireReply::Held { held, .. } => Some(held.reason),
            AcquireReply::Granted { .. } | AcquireReply::Waiting { .. } => None,
        }
    }
}

impl Core {
    pub(crate) async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        let (args, no_ticket) = (Arc::new(AcquireArgs::new(request, &self.keyspace)), None);
        let asking = self.acquire(&args, no_ticket, Class::Holder, Resend::UntilTimeout);
        let answered = asking.await?.answer;
        match answered.acquired {
            AcquireReply::Granted { token, ttl, .. } => {
                self.sent_ids.remember_delivery(request);
                Ok(TryAcquire::Granted(Grant { token, ttl, since: answered.sent }))
            }
            AcquireReply::Held { held, .. } => Ok(TryAcquire::Held(*held)),
            AcquireReply::Waiting { .. } => {
                let message = "the server put a request that does not wait into the queue";
                Err(Error::new(ErrorKind::Internal, Effect::Unknown, message))
            }
        }
    }

    /// One call of `acquire.lua`. Without a ticket it tries once. With a ticket it joins the queue,
    /// or renews its place there.
    pub(crate) async fn acquire(
        &self,
        args: &Arc<AcquireArgs>,
        ticket: Option<&Ticket>,
        class: Class,
        resend: Resend,
    ) -> Result<Called<Answered>> {
        let request = &args.request;
        self.check_ttl(request.ttl())
            .inspect_err(|error| self.refusal_log.refused(request.key(), error))?;
        if request.keys().len() > 1 && self.nodes.is_cluster() {
            let message = "a Redis Cluster can't lock several keys in one request: lock them one after the other";
            return Err(Error::unsupported(message));
        }
        // With a ticket it would get the key from such a release anyway, unless that has another
        // limit.
        let can_fail = ticket.is_none() || !request.mode().is_exclusive();
        let mut earlier = can_fail.then(|| self.dropped.on(About::These(request.keys()))).flatten();
        let mut repeated = false;
        loop {
            // In a block, the answer takes no room in the future during the wait.
            let releases = {
                let called = self
                    .nodes
                    .call(request.key(), args.record(), resend, |link| async move {
                        let in_flight = self.sent_ids.sending(request.id());
                        let answered = self.acquire_on(&link, args, ticket, class).await;
                        let acquired = answered.as_ref().map(|it| &it.acquired);
                        self.refusal_log.answered(request.key(), acquired);
                        // Unless the effect is unknown, no copy of it can reach the server later.
                        if !answered.as_ref().is_err_and(is_unknown) {
                            in_flight.answered();
                        }
                        answered
                    })
                    .await;
                repeated |= called.as_ref().map_or_else(is_unknown, |it| it.repeated);
                let answered = called.map(|it| it.answer);
                // What is in its way may be a lease that this process has dropped.
                match earlier.take().filter(|_| has_lease_in_its_way(&answered)) {
                    Some(releases) => releases,
                    None => return conclude(answered, repeated),
                }
            };
            self.wait_for(releases).await;
        }
    }

    async fn acquire_on(
        &self,
        link: &Link,
        args: &Arc<AcquireArgs>,
        ticket: Option<&Ticket>,
        class: Class,
    ) -> Result<Answered> {
        let asking = link.perform(Intent::Acquire, |epoch| async move {
            let now = self.runtime.now();
            // In a block, the question shares its room in the future with the answer.
            let Decided { sent, reply } = {
                let asking = pin!(async {
                    let quarantine = link.quarantine_or_check(&epoch, now);
                    let (args, epoch) = (Arc::clone(args), Arc::clone(&epoch));
                    let acquiring = Acquiring { args, ticket: ticket.cloned(), epoch, quarantine };
                    link.queue().acquire(acquiring, class).await
                });
                link.run_if_fit(now, asking).await?
            };
            let outcome = match reply {
                AcquireReply::Granted { now, token, ttl } => {
                    self.refusal_log.check_token(token, now);
                    Outcome::Granted(args.request.id(), Grant { token, ttl, since: sent })
                }
                AcquireReply::Waiting { .. } => {
                    let (ttl, is_slow) = (args.request.ttl(), link.commands().is_slow());
                    Outcome::Queued { sent, ttl, is_slow }
                }
                AcquireReply::Held { ref held, .. } => match held.reason {
                    ContentionReason::Quarantine => Outcome::Closed,
                    _ => Outcome::Other,
                },
            };
            Ok((Answered { sent, epoch, acquired: reply }, outcome))
        });
        let (mut answered, verdict) = asking.await?;
        // The end of the grace period in the answer may be outdated.
        if let Verdict::Closed(left, awaited) = verdict
            && let AcquireReply::Held { held, .. } = &mut answered.acquired
        {
            (held.retry_after, held.holders) = (Some(left), awaited);
        }
        Ok(answered)
    }
}

fn is_unknown(error: &Error) -> bool {
    error.effect() == Effect::Unknown
}

fn has_lease_in_its_way(answered: &Result<Answered>) -> bool {
    match answered {
        Ok(answer) => answer.held().is_some_and(|reason| reason != ContentionReason::Quarantine),
        Err(error) => error.kind() == ErrorKind::LimitMismatch,
    }
}

/// The result of an acquire. `repeated`: whether an earlier copy of it had no answer.
fn conclude(answered: Result<Answered>, repeated: bool) -> Result<Called<Answered>> {
    let answer = answered.map_err(|error| unsure(error, repeated))?;
    // That copy may have been granted. During a quarantine that can't be known.
    if repeated && answer.held() == Some(ContentionReason::Quarantine) {
        let message = "the server restarted before the answer came";
        return Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, message));
    }
    Ok(Called { answer, repeated })
}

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
        // The first round may find that the server has restarted, and the second that its
        // quarantine has just ended. Only a server that restarts each time needs more than three.
        for _ in 0..3 {
            let mut epoch = link.epoch();
            if let Some(it) = link.registration().filter(|it| !it.is_usable(&epoch)).cloned() {
                link.in_background(|link| async move { it.ensure_usable(&link).await }).await?;
                epoch = link.epoch();
            }
            let now = self.runtime.now();
            // In a block, the question shares its room in the future with the answer.
            let decided = {
                let asking = pin!(async {
                    let quarantine = link.quarantine_or_check(&epoch, now);
                    let (args, epoch) = (Arc::clone(args), Arc::clone(&epoch));
                    let acquiring = Acquiring { args, ticket: ticket.cloned(), epoch, quarantine };
                    link.queue().acquire(acquiring, class).await
                });
                link.run_if_fit(now, asking).await?
            };
            let Some(Decided { sent, mut reply }) = decided else {
                link.in_background(|it| async move { it.refresh_epoch().await }).await?;
                continue;
            };
            if let AcquireReply::Granted { now, token, .. } = reply {
                self.refusal_log.check_token(token, now);
            }
            match (link.registration(), &mut reply) {
                (Some(registration), &mut AcquireReply::Granted { token, ttl, .. }) => {
                    let grant = Grant { token, ttl, since: sent };
                    if !registration.may_return(&epoch, &grant) {
                        let (it, id) = (Arc::clone(registration), args.request.id());
                        link.in_background(|link| async move {
                            it.before_return(&link, id, &grant).await
                        })
                        .await?;
                    }
                }
                (Some(registration), AcquireReply::Waiting { .. }) => {
                    let ttl = args.request.ttl();
                    // On a slow server it would miss its offer meanwhile, or lose its place.
                    if !registration.lists_waiter(sent, ttl) && !link.commands().is_slow() {
                        let it = Arc::clone(registration);
                        link.in_background(
                            |link| async move { it.list_waiter(&link, sent, ttl).await },
                        )
                        .await;
                    }
                }
                (Some(registration), AcquireReply::Held { held, .. })
                    if held.reason == ContentionReason::Quarantine =>
                {
                    let it = Arc::clone(registration);
                    if link
                        .in_background(|link| async move { it.is_quarantine_over(&link).await })
                        .await
                    {
                        continue;
                    }
                    held.holders = epoch.missing_holders();
                    // The end of the quarantine in this answer may be outdated.
                    held.retry_after = Some(epoch.remaining_quarantine(self.runtime.now()));
                }
                (None, _) | (Some(_), AcquireReply::Held { .. }) => {}
            }
            return Ok(Answered { sent, epoch, acquired: reply });
        }
        let message = "the server has restarted each time it is asked";
        Err(Error::new(ErrorKind::Unavailable, Effect::None, message))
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

//! A single acquire call. It runs in its caller's future, which holds no mutex while it waits.

use std::{pin::pin, sync::Arc};

use leasehold::{
    ContentionReason, Effect, Error, ErrorKind, Result, Timestamp,
    backend::{AcquireRequest, Grant, TryAcquire},
};

use super::core::Core;
use crate::{
    args::{AcquireArgs, Ticket},
    connection::Epoch,
    node::{AcquireResult, Acquiring, Link, Priority, Resend, Response},
    recovery::{Intent, Outcome, Verdict},
    reply::AcquireReply,
};

/// The response to an acquire.
pub(crate) struct AcquireResponse {
    /// A local instant before the call was sent. If the call was granted a lease, this is when the
    /// lease began.
    pub(crate) sent: Timestamp,
    /// The server's epoch when the call was sent.
    pub(crate) epoch: Arc<Epoch>,
    pub(crate) acquired: AcquireReply,
}

impl Core {
    pub(crate) async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        let args = Arc::new(AcquireArgs::new(request, &self.keyspace));
        let no_ticket = None;
        let asking = self.acquire(&args, no_ticket, Priority::Holder, Resend::UntilTimeout);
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
    /// or renews its queue entry.
    pub(crate) async fn acquire(
        &self,
        args: &Arc<AcquireArgs>,
        ticket: Option<&Ticket>,
        class: Priority,
        resend: Resend,
    ) -> Result<Response<AcquireResponse>> {
        let request = &args.request;
        self.check_ttl(request.ttl())
            .inspect_err(|error| self.refusal_log.refused(request.key(), error))?;
        if request.keys().len() > 1 && self.nodes.is_cluster() {
            let message = "a Redis Cluster can't lock several keys in one request: lock them one after the other";
            return Err(Error::unsupported(message));
        }

        let asking = self.nodes.call(request.key(), args.record(), resend, |link| async move {
            let in_flight = self.sent_ids.sending(args);
            let answered = self.acquire_on(&link, args, ticket, class, resend.deadline()).await;
            self.refusal_log
                .answered(request.key(), answered.as_ref().map(|answer| &answer.acquired));

            // Unless the effect is unknown, this attempt can't reach the server later.
            if !answered.as_ref().is_err_and(|error| error.effect() == Effect::Unknown) {
                in_flight.answered();
            }
            answered
        });

        let called = asking.await?;

        // An earlier attempt may have been granted, which the server can't confirm during a
        // quarantine.
        if called.repeated && is_closed(&called.answer.acquired) {
            let message = "the server restarted or was flushed before the answer came";
            return Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, message));
        }
        Ok(called)
    }

    /// Sends the request once on this connection, and lets recovery validate the response.
    async fn acquire_on(
        &self,
        link: &Link,
        args: &Arc<AcquireArgs>,
        ticket: Option<&Ticket>,
        class: Priority,
        deadline: Option<Timestamp>,
    ) -> Result<AcquireResponse> {
        let asking = link.perform(Intent::Acquire, |epoch| async move {
            let now = self.runtime.now();

            // This scope lets the request and the response share memory in the future.
            let AcquireResult { sent, reply } = {
                let asking = pin!(async {
                    let quarantine = link.quarantine_or_check(&epoch, now);
                    let args = Arc::clone(args);
                    let epoch = Arc::clone(&epoch);
                    let acquiring =
                        Acquiring { args, ticket: ticket.cloned(), deadline, epoch, quarantine };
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
                    let ttl = args.request.ttl();
                    let is_slow = link.commands().is_slow();
                    Outcome::Queued { sent, ttl, is_slow }
                }
                AcquireReply::Held { .. } if is_closed(&reply) => Outcome::Closed,
                AcquireReply::Held { .. } => Outcome::Other,
            };
            Ok((AcquireResponse { sent, epoch, acquired: reply }, outcome))
        });

        let (mut answered, verdict) = asking.await?;

        // The end of the quarantine in the response may be outdated.
        if let Verdict::Closed(left, awaited) = verdict
            && let AcquireReply::Held { held, .. } = &mut answered.acquired
        {
            held.retry_after = Some(left);
            held.holders = awaited;
        }
        Ok(answered)
    }
}

/// Whether the quarantine has rejected an acquire.
fn is_closed(reply: &AcquireReply) -> bool {
    matches!(reply, AcquireReply::Held { held, .. } if held.reason == ContentionReason::Quarantine)
}

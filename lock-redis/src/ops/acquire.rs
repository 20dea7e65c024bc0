//! A single acquire call. It runs in its caller's future, which holds no mutex while it waits.
//!
//! `try_acquire` and the waiters in `queue` both use [`Core::acquire`], which retries on a new
//! connection if the old one ends. Each attempt is one call of `acquire_on`, which sends the
//! request and lets recovery decide whether the caller may rely on the response.

use std::{pin::pin, sync::Arc};

use leasehold::{
    __internal::reject_expired,
    ContentionReason, Effect, Error, ErrorKind, Result, Timestamp,
    backend::{AcquireRequest, Grant, TryAcquire},
};

use super::core::Core;
use crate::{
    args::{AcquireArgs, Ticket},
    connection::Epoch,
    node::{AcquireResponse, Acquiring, Link, Priority, Response, RetryPolicy},
    recovery::{Intent, Outcome, Verdict},
    reply::AcquireReply,
};

impl Core {
    pub(crate) async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        let args = Arc::new(AcquireArgs::new(request, &self.keyspace));
        let no_ticket = None;
        let call = self.acquire(&args, no_ticket, Priority::Holder, RetryPolicy::UntilTimeout);
        let response = call.await?.value;

        match response.reply {
            AcquireReply::Granted { token, ttl, .. } => {
                let grant = Grant { token, ttl, since: response.sent };
                reject_expired(request, &grant, Timestamp::ORIGIN, &self.runtime)
                    .inspect_err(|_| self.sent_ids.give_up(&args))?;
                self.sent_ids.remember_delivery(request);
                Ok(TryAcquire::Granted(grant))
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
        priority: Priority,
        retry_policy: RetryPolicy,
    ) -> Result<Response<AcquireResponse>> {
        let request = &args.request;
        self.check_ttl(request.ttl())
            .inspect_err(|error| self.rejection_log.record_rejection(request.key(), error))?;
        if request.keys().len() > 1 && self.nodes.is_cluster() {
            let message = "a Redis Cluster can't lock several keys in one request: lock them one after the other";
            return Err(Error::unsupported(message));
        }

        self.process.record_request();
        let attempt = |link: Link| async move {
            let in_flight = self.sent_ids.sending(args);
            let result =
                self.acquire_on(&link, args, ticket, priority, retry_policy.deadline()).await;
            self.rejection_log
                .record_response(request.key(), result.as_ref().map(|response| &response.reply));

            // Unless the effect is unknown, this attempt can't reach the server later.
            if !result.as_ref().is_err_and(|error| error.effect() == Effect::Unknown) {
                in_flight.on_response();
            }
            result
        };
        let response = self.nodes.call(request.key(), args.record(), retry_policy, attempt).await?;

        // An earlier attempt may have been granted, which the server can't confirm during a
        // quarantine.
        if response.retried && is_closed(&response.value.reply) {
            let message = "the server restarted or was flushed before the answer came";
            return Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, message));
        }
        Ok(response)
    }

    /// Sends the request once on this connection, and lets recovery validate the response.
    async fn acquire_on(
        &self,
        link: &Link,
        args: &Arc<AcquireArgs>,
        ticket: Option<&Ticket>,
        priority: Priority,
        deadline: Option<Timestamp>,
    ) -> Result<AcquireResponse> {
        let send = |epoch: Arc<Epoch>| async move {
            let now = self.runtime.now();

            // This scope lets the request and the response share memory in the future.
            let response = {
                let request = pin!(async {
                    let quarantine = link.quarantine_or_check(&epoch, now);
                    let args = Arc::clone(args);
                    let acquiring =
                        Acquiring { args, ticket: ticket.cloned(), deadline, epoch, quarantine };
                    link.queue().acquire(acquiring, priority).await
                });
                link.run_if_fit(now, request).await?
            };

            if let AcquireReply::Granted { now, token, .. } = response.reply {
                self.rejection_log.check_token(token, now);
            }
            let outcome = outcome(&response, &args.request, link);
            Ok((response, outcome))
        };
        let (mut response, verdict) = link.perform(Intent::Acquire, send).await?;

        // The end of the quarantine in the response may be outdated.
        if let Verdict::Closed(left, awaited) = verdict
            && let AcquireReply::Held { held, .. } = &mut response.reply
        {
            held.retry_after = Some(left);
            held.holders = awaited;
        }
        Ok(response)
    }
}

/// What a response means for recovery.
fn outcome(response: &AcquireResponse, request: &AcquireRequest, link: &Link) -> Outcome {
    let sent = response.sent;
    match response.reply {
        AcquireReply::Granted { token, ttl, .. } => {
            Outcome::Granted(request.id(), Grant { token, ttl, since: sent })
        }
        AcquireReply::Waiting { .. } => {
            Outcome::Queued { sent, ttl: request.ttl(), is_slow: link.commands().is_slow() }
        }
        AcquireReply::Held { .. } if is_closed(&response.reply) => Outcome::Closed,
        AcquireReply::Held { .. } => Outcome::Other,
    }
}

/// Whether the quarantine has rejected an acquire.
fn is_closed(reply: &AcquireReply) -> bool {
    matches!(reply, AcquireReply::Held { held, .. } if held.reason == ContentionReason::Quarantine)
}

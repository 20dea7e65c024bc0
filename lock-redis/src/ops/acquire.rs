//! Sends one acquire, for `try_acquire` or for a waiter in `queue`. This runs in the caller's
//! future, and holds no mutex while it waits.
//!
//! [`Core::acquire`] makes an attempt on the key's connection, and another if that connection ends.
//! Each attempt passes through three methods of [`AcquireCall`]: `attempt` tracks the lease id,
//! `perform` consults recovery, and `send` calls the script.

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

/// A `try_acquire` does not wait, so its deadline has always passed.
const TRY_DEADLINE: Timestamp = Timestamp::ORIGIN;

impl Core {
    /// Tries once to acquire a lease, without joining the queue.
    pub(crate) async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        let args = Arc::new(AcquireArgs::new(request, &self.keyspace));
        let no_ticket = None;
        let call = self.acquire(&args, no_ticket, Priority::Holder, RetryPolicy::UntilTimeout);
        let response = call.await?.value;

        match response.reply {
            AcquireReply::Granted { token, ttl, .. } => {
                let grant = Grant { token, ttl, since: response.sent };
                // This fails if the grant has arrived so late that only its minimum hold is left.
                if let Err(error) = reject_expired(request, &grant, TRY_DEADLINE, &self.runtime) {
                    // Treat the response as lost, so that the release ends the minimum hold too.
                    self.uncertain_ids.record_unanswered_acquire(&args);
                    return Err(error);
                }
                self.uncertain_ids.remember_delivery(request);
                Ok(TryAcquire::Granted(grant))
            }
            AcquireReply::Held { held, .. } => Ok(TryAcquire::Held(*held)),
            AcquireReply::Waiting { .. } => {
                let message = "the server put a request that does not wait into the queue";
                Err(Error::new(ErrorKind::Internal, Effect::Unknown, message))
            }
        }
    }

    /// Calls `acquire.lua`. If the key is held, a request with a `ticket` joins the key's queue or
    /// renews its entry there.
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
        let deadline = retry_policy.deadline();
        let call = AcquireCall { core: self, args, ticket, priority, deadline };
        let attempt = |link| call.attempt(link);
        let response = self.nodes.call(request.key(), args.record(), retry_policy, attempt).await?;

        // A server in quarantine may have lost a lease that it granted to an earlier attempt. So
        // its rejection of the retry does not prove that this call had no effect.
        if response.had_unanswered_attempt && is_quarantined(&response.value.reply) {
            let message = "the server restarted or was flushed before the answer came";
            return Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, message));
        }
        Ok(response)
    }
}

/// The parameters that all attempts of one acquire share.
struct AcquireCall<'a> {
    core: &'a Core,
    args: &'a Arc<AcquireArgs>,
    ticket: Option<&'a Ticket>,
    priority: Priority,
    deadline: Option<Timestamp>,
}

impl AcquireCall<'_> {
    /// Makes one attempt. If it is cancelled or gets no response, the lease id is remembered,
    /// because the request may still reach the server.
    async fn attempt(&self, link: Link) -> Result<AcquireResponse> {
        let in_flight = self.core.uncertain_ids.begin_acquire(self.args);
        let result = self.perform(&link).await;

        let reply = result.as_ref().map(|response| &response.reply);
        self.core.rejection_log.record_response(self.args.request.key(), reply);

        let may_still_arrive = reply.is_err_and(|error| error.effect() == Effect::Unknown);
        if !may_still_arrive {
            in_flight.settle();
        }
        result
    }

    /// Sends the request once recovery admits it, and lets recovery validate the response.
    async fn perform(&self, link: &Link) -> Result<AcquireResponse> {
        let send = |epoch| self.send(link, epoch);
        let (mut response, verdict) = link.perform(Intent::Acquire, send).await?;

        // If the epoch is closed, tell the caller for how long, and whom the server is waiting for.
        if let Verdict::Closed(remaining, awaited_processes) = verdict
            && let AcquireReply::Held { held, .. } = &mut response.reply
        {
            held.retry_after = Some(remaining);
            held.holders = awaited_processes;
        }
        Ok(response)
    }

    /// Puts the request into the connection's send queue, and waits for the response.
    async fn send(&self, link: &Link, epoch: Arc<Epoch>) -> Result<(AcquireResponse, Outcome)> {
        let now = self.core.runtime.now();

        // This block drops `sending` early, which keeps the future small.
        let response = {
            let sending = pin!(async {
                link.queue().acquire(self.operation(link, epoch, now), self.priority).await
            });
            // Fails if the server's settings let it evict leases.
            link.run_if_fit(now, sending).await?
        };

        if let AcquireReply::Granted { now: server_time, token, .. } = response.reply {
            self.core.token_lead.warn_if_too_far_ahead(token, server_time);
        }
        let outcome = outcome(&response, &self.args.request, link);
        Ok((response, outcome))
    }

    /// Builds the operation for the send queue.
    fn operation(&self, link: &Link, epoch: Arc<Epoch>, now: Timestamp) -> Acquiring {
        // This argument tells the script whether to check for a quarantine or a new epoch.
        let quarantine_arg = link.quarantine_or_check(&epoch, now);
        Acquiring {
            args: Arc::clone(self.args),
            ticket: self.ticket.cloned(),
            deadline: self.deadline,
            epoch,
            quarantine: quarantine_arg,
        }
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
        AcquireReply::Held { .. } if is_quarantined(&response.reply) => Outcome::Closed,
        AcquireReply::Held { .. } => Outcome::Other,
    }
}

/// Whether the quarantine has rejected an acquire.
fn is_quarantined(reply: &AcquireReply) -> bool {
    matches!(reply, AcquireReply::Held { held, .. } if held.reason == ContentionReason::Quarantine)
}

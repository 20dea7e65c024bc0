//! A single waiter for a key: its requests, and what it may have left on the server.

use std::{sync::Arc, time::Duration};

use leasehold::{
    DriftAllowance, Effect, Error, ErrorKind, Held, Result, Timestamp,
    backend::{AcquireRequest, Grant, Standing},
    observe,
};

use super::{anchor::Anchor, push::Granted, subscriptions::Queue};
use crate::{
    args::{AcquireArgs, ReleaseKind, Ticket},
    node::{Node, Priority, Resend},
    ops::{self, AcquireResponse},
    reply::AcquireReply,
};

/// When a lease expires, the waiters for its key poll one after the other, this far apart.
const WAITER_STAGGER: Duration = Duration::from_millis(10);

/// A grant whose message stayed unread for longer is in no manifest, so it is requested again.
const MAX_GRANT_MESSAGE_AGE: Duration = Duration::from_millis(100);

/// The response to one request for the key.
pub(super) enum Response {
    Granted(Grant),
    /// With the instant at which to ask again.
    NotYet(Standing, Timestamp),
}

/// A waiter, and its place in the queue if it has one yet. If this is dropped before its caller has
/// the outcome, the id is released in the background.
pub(super) struct Place {
    pub(super) queue: Arc<Queue>,
    pub(super) args: Arc<AcquireArgs>,
    pub(super) deadline: Timestamp,
    /// The server that has the key, once it is known.
    pub(super) node: Option<Arc<Node>>,
    /// Converts the server's time of a grant to local time. `None` before the first response from
    /// the queue.
    anchor: Option<Anchor>,
    /// Whether the waiter may join the queue: its process has been listening.
    may_join: bool,
    /// Whether the id must be released if the wait ends now: the server may have a place or a lease
    /// for it.
    needs_release: bool,
    /// Whether the server has responded to this waiter.
    answered: bool,
    /// Whether the waiter may have been in the queue. Then a message about its grant can still
    /// arrive.
    maybe_queued: bool,
}

impl Place {
    pub(super) fn new(queue: &Arc<Queue>, request: &AcquireRequest, deadline: Timestamp) -> Self {
        let args = Arc::new(AcquireArgs::new(request, &queue.core.keyspace));
        queue.waiters.enter(request.id());
        Self {
            queue: Arc::clone(queue),
            node: queue.core.nodes.of(args.record()),
            args,
            deadline,
            anchor: None,
            may_join: false,
            needs_release: false,
            answered: false,
            maybe_queued: false,
        }
    }

    /// The ticket for the place in the queue, which ends no later than the deadline.
    ///
    /// Until the subscription is confirmed, the waiter only tries. In the queue it could be passed
    /// over, since only a process that listens is granted a key there. A Redis user without the
    /// permission to subscribe gets locks only in this way. A request whose deadline has passed
    /// only tries too.
    fn ticket(&mut self, line_until: Option<Timestamp>) -> Option<Ticket> {
        let core = &self.queue.core;
        let channel = &self.queue.core.process.channel;
        let listens = |node| self.queue.is_listening(node) && core.runtime.now() < self.deadline;
        self.may_join = self.may_join || self.node.as_ref().is_some_and(listens);

        let ttl = core.ticket_ttl;
        let until = self.deadline;
        self.may_join.then(|| Ticket { ttl, until, channel: Arc::clone(channel), line_until })
    }

    /// Asks once. `line_until`: see [`Ticket`].
    pub(super) async fn ask(
        &mut self,
        class: Priority,
        line_until: Option<Timestamp>,
    ) -> Result<Response> {
        self.needs_release = true;
        let ticket = self.ticket(line_until);
        let resend = Resend::AsWaiterUntil(self.deadline);
        let called = self.queue.core.acquire(&self.args, ticket.as_ref(), class, resend).await;
        let called = called.map_err(|error| self.failed(error))?;

        self.answered = true;
        // A copy of the request that had no response may have joined the queue.
        self.maybe_queued |= called.repeated;

        let AcquireResponse { sent, epoch, acquired } = called.answer;
        let (held, ahead, standing): (_, _, fn(Held) -> Standing) = match acquired {
            AcquireReply::Granted { token, ttl, .. } => {
                return Ok(Response::Granted(Grant { token, ttl, since: sent }));
            }
            AcquireReply::Waiting { now, ahead, held, is_new } => {
                if self.anchor.is_none() {
                    observe::backend::queued(usize::try_from(ahead).unwrap_or(usize::MAX));
                }
                self.maybe_queued = true;
                self.anchor = Some(Anchor { sent, server: now, epoch_id: epoch.id().to_owned() });
                (held, ahead, if is_new { Standing::NewPlace } else { Standing::SamePlace })
            }
            // The call had no ticket, or came during the quarantine, when nobody can join the
            // queue.
            AcquireReply::Held { held, .. } => (held, 0, Standing::NoPlace),
        };

        // If the key has moved, the waiter's place has moved too.
        self.node = self.queue.core.nodes.of(self.args.record());
        let ask_again = self.queue.core.runtime.now() + self.pause(&held, ahead);
        Ok(Response::NotYet(standing(*held), ask_again))
    }

    /// Records whether a failed call leaves an id to release, and returns the error for the caller.
    fn failed(&mut self, error: Error) -> Error {
        // An unknown effect stays with its request, whatever later calls say.
        self.maybe_queued |= error.effect() == Effect::Unknown;
        let server_may_know_id = self.maybe_queued || self.answered;
        // After `IdReused`, the id may belong to another acquisition, which must not be released
        // here.
        self.needs_release = server_may_know_id && error.kind() != ErrorKind::IdReused;
        // Even if this call did nothing, an earlier one may have joined the queue, and that place
        // may still be granted the key.
        if self.maybe_queued { error.with_effect(Effect::Unknown) } else { error }
    }

    /// How long to wait before asking again: a third of the ticket's time, with jitter, or less if
    /// a lease ends sooner.
    fn pause(&self, held: &Held, ahead: u64) -> Duration {
        let third = self.queue.core.ticket_ttl / 3;
        let jitter = self.queue.core.runtime.entropy().unit() * 0.2;
        let longest = third.mul_f64(0.9 + jitter);

        let ahead = u32::try_from(ahead).unwrap_or(u32::MAX);
        let ends =
            held.retry_after.map(|end| end.saturating_add(WAITER_STAGGER.saturating_mul(ahead)));
        ends.map_or(longest, |end| end.min(longest))
    }

    /// The lease that a message announced, with the instant from which it counts. `None` if that
    /// instant is unknown, or less than half of the lease is left. Then the waiter asks again,
    /// which also renews the lease.
    pub(super) fn accept(&self, message: &Granted, received: Timestamp) -> Option<Grant> {
        let now = self.queue.core.runtime.now();
        let since = self.anchor.as_ref()?.since(message, received)?;
        let grant = Grant { token: message.token, ttl: message.ttl, since };

        let end = DriftAllowance::default().valid_until(since, grant.ttl);
        if end.since(now) < grant.ttl.get() / 2 || now.since(received) > MAX_GRANT_MESSAGE_AGE {
            return None;
        }

        let registration = self.node.as_ref()?.registration();
        registration
            .is_none_or(|registration| {
                registration.try_record_pushed(&message.epoch_id, (&self.args, &grant))
            })
            .then_some(grant)
    }

    /// Ends the wait with a lease, which the caller receives now.
    pub(super) fn delivered(mut self) {
        let Queue { core, waiters, .. } = &*self.queue;
        self.needs_release = false;
        core.sent_ids.remember_delivery(&self.args.request);
        if self.maybe_queued {
            waiters.remember_grant(self.args.request.id(), core.runtime.now());
        }
    }

    /// Ends the wait at the deadline: after this the waiter has no place and no lease. Returns the
    /// `last` response of its line.
    pub(super) async fn leave(&mut self, last: Result<Held>) -> Result<Held> {
        if !self.needs_release {
            return last;
        }

        let request = &self.args.request;
        let core = &self.queue.core;
        // The deadline is over, so this waits for a response, but not for a new connection.
        let resend = Resend::Until(core.runtime.now());
        if let Err(error) =
            core.release(request.key(), request.id(), ReleaseKind::Abandon, resend).await
        {
            let message = "the wait is over, and the server does not answer: this request may still be granted the key";
            let cause = last.err().unwrap_or(error);
            return Err(
                Error::new(ErrorKind::Unavailable, Effect::Unknown, message).with_source(cause)
            );
        }

        self.needs_release = false;
        last.map_err(|error| error.with_effect(Effect::None))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let request = &self.args.request;
        let Queue { core, waiters, .. } = &*self.queue;
        // After a fork, the place and the id belong to the parent process.
        if core.runtime.ready().is_err() {
            return;
        }

        waiters.leave(request.id());
        if self.needs_release {
            // The caller's own release must also end a minimum hold, since nobody has received the
            // lease.
            core.sent_ids.add_unanswered_acquire(request.id());
            ops::leave(core, request.key().clone(), request.id(), request.ttl());
        }
    }
}

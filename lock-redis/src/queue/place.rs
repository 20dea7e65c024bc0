//! A single waiter for a key, and its place in the queue.

use std::{future::pending, sync::Arc, time::Duration};

use futures::future::{Either, select};
use leasehold::{
    Acquire, AcquireRequest, ContentionReason, DriftAllowance, Effect, Error, ErrorKind, Grant,
    Held, LeaseId, LockKey, Result, Timestamp, observe,
};

use super::{
    AFTER_FAILURE, Queue,
    anchor::Anchor,
    push::Granted,
    waiters::{Mailbox, Woken},
};
use crate::{
    args::{AcquireArgs, Ticket},
    node::{Node, Resend},
    ops::{self, Answered, ReleaseKind},
    recovery::Waiting,
    reply::AcquireReply,
};

/// When a lease ends, the waiters for its key ask the server one after the other, with this much
/// time between them.
const BETWEEN_WAITERS: Duration = Duration::from_millis(10);

/// The answer to one call for the key.
enum Answer {
    Granted(Grant),
    NotYet,
}

impl Queue {
    /// Waits for a single key, as [`LockBackend::acquire`](leasehold::LockBackend::acquire) says.
    pub(crate) async fn acquire(
        &self,
        request: &AcquireRequest,
        deadline: Timestamp,
    ) -> Result<Acquire> {
        let mut place = Place::new(self, request, deadline);
        if let Some(grant) = place.try_until_listening().await? {
            return Ok(place.end_with(grant));
        }
        place.wait().await
    }
}

/// A waiter, and its place in the queue if it has one yet. If this is dropped before the wait is
/// over, the id is released in the background.
struct Place<'a> {
    queue: &'a Queue,
    request: &'a AcquireRequest,
    deadline: Timestamp,
    args: Arc<AcquireArgs>,
    /// Receives the messages about this waiter, such as that of its grant.
    mailbox: Arc<Mailbox>,
    /// The server that has the key, once it is known.
    node: Option<Arc<Node>>,
    /// Keeps this process on the server's list of possible holders, since the waiter may be granted
    /// the key at any moment.
    _waiting: Waiting<'a>,
    /// Converts the server's time of a grant to local time. `None` before the first answer from the
    /// queue.
    anchor: Option<Anchor>,
    /// What was in the way at the last answer.
    held: Held,
    ask_again_at: Timestamp,
    /// Whether the quarantine lasts beyond the deadline: after a restart or a failover, the server
    /// grants nothing new for a while.
    quarantine_outlasts_deadline: bool,
    /// Whether the id must be released if the wait ends now: the server may have a place or a lease
    /// for it.
    needs_release: bool,
    /// Whether the server has answered this waiter.
    answered: bool,
    /// Whether the waiter may have been in the queue. Then a message about its grant can still
    /// arrive.
    maybe_queued: bool,
    /// The error of the last call, if it failed.
    last_error: Option<Error>,
}

impl<'a> Place<'a> {
    fn new(queue: &'a Queue, request: &'a AcquireRequest, deadline: Timestamp) -> Self {
        let args = Arc::new(AcquireArgs::new(request, &queue.core.keyspace));
        Self {
            node: queue.core.nodes.of(&args.keys[0]),
            args,
            mailbox: queue.waiters.enter(request.id()),
            _waiting: queue.core.process.wait(request.ttl()),
            queue,
            request,
            deadline,
            anchor: None,
            held: Held::because(ContentionReason::Lease),
            ask_again_at: Timestamp::ORIGIN,
            quarantine_outlasts_deadline: false,
            needs_release: false,
            answered: false,
            maybe_queued: false,
            last_error: None,
        }
    }

    /// Until the subscription is confirmed, the waiter tries again and again without joining the
    /// queue. In the queue it could be passed over, since only a process that listens is granted a
    /// key there. A Redis user without the permission to subscribe gets locks only in this way.
    async fn try_until_listening(&mut self) -> Result<Option<Grant>> {
        // A request whose deadline has already passed is tried once, also if this process listens.
        while !self.is_listening() || (self.is_wait_over() && !self.answered) {
            let no_ticket = None;
            match Box::pin(self.call(no_ticket)).await {
                Ok(Answer::Granted(grant)) => return Ok(Some(grant)),
                Ok(Answer::NotYet) => {}
                Err(error) => self.plan_retry(error)?,
            }
            if !self.is_wait_over() {
                let subscription =
                    self.node.as_ref().map(|node| self.queue.ensure_subscribed(node));
                let listening = std::pin::pin!(async {
                    match subscription {
                        Some(subscription) => subscription.confirmed().await,
                        None => pending().await,
                    }
                });
                select(listening, std::pin::pin!(self.time_to_ask())).await;
            }
            if self.is_wait_over() {
                break;
            }
        }
        Ok(None)
    }

    /// Handles a failed call. If the error may pass, the waiter asks again after a short pause. Any
    /// other error is returned, and ends the wait.
    fn plan_retry(&mut self, error: Error) -> Result<()> {
        if !error.is_retryable() {
            return Err(error);
        }
        tracing::debug!(%error, "a waiter has to ask again");
        self.last_error = Some(error);
        let runtime = &self.queue.core.runtime;
        // With jitter, so that waiters do not all ask at once when the server is back.
        self.ask_again_at = runtime.now() + AFTER_FAILURE.mul_f64(0.5 + runtime.entropy().unit());
        Ok(())
    }

    /// Waits in the queue until the key is granted, or until the deadline.
    async fn wait(mut self) -> Result<Acquire> {
        loop {
            if self.is_wait_over() {
                return Box::pin(self.leave()).await;
            }
            // A message about a grant does not cancel this call. A cancelled call could reach the
            // server after that lease has ended, and join the queue again.
            let ticket = self.ticket();
            match self.call(Some(&ticket)).await {
                Ok(Answer::Granted(grant)) => return Ok(self.end_with(grant)),
                Ok(Answer::NotYet) => {}
                Err(error) => self.plan_retry(error)?,
            }
            if let Some(message) = self.next_message().await
                && let Some(grant) = self.accept(&message)
            {
                return Ok(self.end_with(grant));
            }
        }
    }

    fn is_listening(&self) -> bool {
        self.node.as_ref().is_some_and(|node| self.queue.is_listening(node))
    }

    /// Finds the server that has the key now. If the key has moved, the waiter's place has moved
    /// too, and this process must listen there.
    fn follow_key(&mut self) {
        let node = self.queue.core.nodes.of(&self.args.keys[0]);
        let (before, now) = (self.node.as_ref().map(Arc::as_ptr), node.as_ref().map(Arc::as_ptr));
        if before != now {
            if let Some(node) = &node {
                self.queue.ensure_subscribed(node);
            }
            self.node = node;
        }
    }

    /// Whether the deadline has come, or the quarantine outlasts it.
    fn is_wait_over(&self) -> bool {
        self.quarantine_outlasts_deadline || self.queue.core.runtime.now() >= self.deadline
    }

    /// The ticket for the place in the queue. It ends no later than the deadline, after which
    /// nothing may be granted.
    fn ticket(&self) -> Ticket<'a> {
        let Queue { core, channel, .. } = self.queue;
        Ticket { ttl: core.ticket_ttl, until: self.deadline, channel }
    }

    /// Asks once, and takes note of the answer.
    async fn call(&mut self, ticket: Option<&Ticket<'_>>) -> Result<Answer> {
        self.needs_release = true;
        let resend = Resend::AsWaiterUntil(self.deadline);
        let called = self.queue.core.acquire(self.request, &self.args, ticket, resend).await;
        if let Err(error) = &called {
            let server_may_know_id = error.effect() == Effect::Unknown || self.answered;
            // After `IdReused`, the id belongs to another acquisition, which must not be released
            // here.
            self.needs_release = server_may_know_id && error.kind() != ErrorKind::IdReused;
            self.maybe_queued |= error.effect() == Effect::Unknown;
        }
        // Even if this call did nothing, an earlier one may have joined the queue, and that place
        // may still be granted the key.
        let with_effect = |error: Error| {
            if self.maybe_queued { error.with_effect(Effect::Unknown) } else { error }
        };
        let Answered { sent, epoch, acquired } = called.map_err(with_effect)?;
        (self.answered, self.last_error) = (true, None);
        self.follow_key();
        let runtime = &self.queue.core.runtime;
        match acquired {
            AcquireReply::Granted { token, ttl, .. } => {
                return Ok(Answer::Granted(Grant { token, ttl, since: sent }));
            }
            AcquireReply::Waiting { now, ahead, held } => {
                let just_joined = self.anchor.is_none();
                if just_joined {
                    observe::backend::queued(usize::try_from(ahead).unwrap_or(usize::MAX));
                }
                self.maybe_queued = true;
                let wait = self.pause_before_asking(&held, ahead);
                let mark = epoch.mark().to_owned();
                self.anchor = Some(Anchor { sent, server: now, mark });
                self.ask_again_at = runtime.now() + wait;
                self.held = held;
            }
            // The call had no ticket, or came during the quarantine, when nobody can join the
            // queue.
            AcquireReply::Held { held, .. } => {
                let wait = self.pause_before_asking(&held, 0);
                self.ask_again_at = runtime.now() + wait;
                let node = self.node.as_ref();
                self.quarantine_outlasts_deadline =
                    node.is_some_and(|node| node.roll_call().quarantine_outlasts(self.deadline));
                self.held = held;
            }
        }
        Ok(Answer::NotYet)
    }

    /// How long to wait before asking again: a third of the ticket's time, with jitter, or less if
    /// a lease ends sooner.
    fn pause_before_asking(&self, held: &Held, ahead: u64) -> Duration {
        let third = self.queue.core.ticket_ttl / 3;
        let jitter = self.queue.core.runtime.entropy().unit() * 0.2;
        let longest = third.mul_f64(0.9 + jitter);
        let ahead = u32::try_from(ahead).unwrap_or(u32::MAX);
        let ends =
            held.retry_after.map(|end| end.saturating_add(BETWEEN_WAITERS.saturating_mul(ahead)));
        ends.map_or(longest, |end| end.min(longest))
    }

    /// Waits until it is time to ask again, or until the deadline. During a quarantine, this also
    /// returns when the quarantine ends.
    async fn time_to_ask(&self) {
        let (until, core) = (self.ask_again_at.min(self.deadline), &self.queue.core);
        if self.quarantine_outlasts_deadline {
            return;
        }
        match &self.node {
            Some(node) if self.held.reason == ContentionReason::Quarantine => {
                node.roll_call().wait_until_open(until).await;
            }
            _ => core.runtime.sleep_until(until).await,
        }
    }

    /// Waits for the message that the key was granted. `None` when it is time to ask the server
    /// again.
    async fn next_message(&self) -> Option<Granted> {
        let message = std::pin::pin!(self.mailbox.next());
        match select(message, std::pin::pin!(self.time_to_ask())).await {
            Either::Left((Woken::Granted(granted), _)) => Some(granted),
            Either::Left((Woken::AskAgain, _)) | Either::Right(_) => None,
        }
    }

    /// The lease that a message announced, with the instant from which it counts. `None` if that
    /// instant is unknown, or less than half of the lease is left. Then the waiter asks again,
    /// which also renews the lease.
    fn accept(&self, message: &Granted) -> Option<Grant> {
        let received = self.queue.core.runtime.now();
        let since = self.anchor.as_ref()?.since(message, received)?;
        observe::backend::handed_over(received.since(since));
        let grant = Grant { token: message.token, ttl: message.ttl, since };
        let end = DriftAllowance::default().valid_until(since, grant.ttl);
        if end.since(received) < grant.ttl.get() / 2 {
            return None;
        }
        let roll_call = self.node.as_ref()?.roll_call();
        let accepted = roll_call.accept_grant(&message.mark, self.request, &self.args, &grant);
        accepted.then_some(grant)
    }

    /// Ends the wait with this lease, which the caller receives.
    fn end_with(mut self, grant: Grant) -> Acquire {
        self.needs_release = false;
        self.queue.core.sent_ids.remember_min_hold(self.request);
        if self.maybe_queued {
            let now = self.queue.core.runtime.now();
            self.queue.waiters.leave_granted(self.request.id(), now);
        }
        Acquire::Granted(grant)
    }

    /// Ends the wait at the deadline: after this the waiter has no place and no lease. If the last
    /// call failed, its error is the result.
    async fn leave(mut self) -> Result<Acquire> {
        let last_error = self.last_error.take();
        if let (false, Some(error)) = (self.needs_release, last_error.clone()) {
            return Err(error);
        }
        let (key, id, core) = (self.request.key(), self.request.id(), &self.queue.core);
        // The deadline is over, so this waits for an answer, but not for a new connection.
        let resend = Resend::Until(core.runtime.now());
        match (core.release(key, id, ReleaseKind::Abandon, resend).await, last_error) {
            (Ok(_), None) => {
                self.needs_release = false;
                Ok(Acquire::TimedOut(self.held.clone()))
            }
            (Ok(_), Some(error)) => {
                self.needs_release = false;
                Err(error.with_effect(Effect::None))
            }
            (Err(error), last_error) => {
                let message = "the deadline came, and the server does not answer: this request may still be granted the key";
                let cause = last_error.unwrap_or(error);
                Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, message).with_source(cause))
            }
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let (key, id): (&LockKey, LeaseId) = (self.request.key(), self.request.id());
        self.queue.waiters.leave(id);
        if self.needs_release {
            // The caller may release the id before the task below does. That release must also end
            // a minimum hold, since nobody has received the lease.
            self.queue.core.sent_ids.add_unanswered_acquire(id);
            ops::leave(&self.queue.core, key.clone(), id, self.request.ttl());
        }
    }
}

//! Acquiring a lease of one key.

use leasehold::{
    Contention, ContentionReason, Limit, Timestamp,
    backend::{AcquireRequest, Grant, TryAcquire},
};

use super::{
    Refusal, State, Turn, WakeUp,
    lease::{Claim, finite_limit},
    queue::Waiter,
};

/// The maximum number of holders listed in a [`Contention`].
const MAX_REPORTED_HOLDERS: usize = 5;

/// The state of a request's id on this key.
pub(super) enum IdStatus {
    /// The id has a live lease, or one that has expired during its minimum hold.
    Live(Grant),
    /// The lease was released, but its minimum hold still runs.
    Released,
    /// The id waits in the queue.
    Queued,
    /// The id is not in use.
    New,
}

impl State {
    /// Tries to acquire the key without waiting, like
    /// [`LockBackend::try_acquire`](leasehold::LockBackend::try_acquire).
    ///
    /// A request whose id is already queued succeeds only at the head of the queue.
    pub fn try_acquire(
        &mut self,
        now: Timestamp,
        request: &AcquireRequest,
    ) -> (Result<TryAcquire, Refusal>, Vec<WakeUp>) {
        let status = match self.look_up_id(now, request) {
            Ok(status) => status,
            Err(refusal) => return (Err(refusal), Vec::new()),
        };

        let mut wake_ups = Vec::new();
        let grant = match status {
            IdStatus::Live(_) => self.refresh(now, request),
            IdStatus::New if self.is_free_for(now, request) => {
                Some(self.grant(now, Claim::of(request)))
            }
            IdStatus::Queued if self.is_next(now, request) => {
                // Grants the key to the first waiters, of which this request is one.
                wake_ups = self.tick(now);
                self.leases.find(now, request.id()).map(|lease| lease.grant())
            }
            IdStatus::New | IdStatus::Queued | IdStatus::Released => None,
        };

        let outcome = match grant {
            Some(grant) => TryAcquire::Granted(grant),
            None => TryAcquire::Held(self.held(now, request)),
        };
        (Ok(outcome), wake_ups)
    }

    /// Acquires the key, or queues the request until `deadline`.
    ///
    /// A free key is granted even if the deadline has passed. A retry with the same id keeps its
    /// position in the queue. A released id is rejected immediately, even during its minimum hold.
    pub fn acquire(
        &mut self,
        now: Timestamp,
        request: &AcquireRequest,
        deadline: Timestamp,
    ) -> (Result<Turn, Refusal>, Vec<WakeUp>) {
        match self.look_up_id(now, request) {
            Err(refusal) => return (Err(refusal), Vec::new()),
            Ok(IdStatus::Released) => return (Err(Refusal::IdReused), Vec::new()),
            Ok(IdStatus::Live(grant)) => {
                let grant = self.refresh(now, request).unwrap_or(grant);
                return (Ok(Turn::Granted(grant)), Vec::new());
            }
            Ok(IdStatus::New) if self.is_free_for(now, request) => {
                let grant = self.grant(now, Claim::of(request));
                return (Ok(Turn::Granted(grant)), Vec::new());
            }
            Ok(IdStatus::New) => {
                self.queue.push(Waiter { claim: Claim::of(request), since: now, deadline });
            }
            Ok(IdStatus::Queued) => {}
        }

        self.resume(now, request, deadline)
    }

    /// Polls a request that [`acquire`](Self::acquire) has queued.
    ///
    /// This first grants waiters as [`tick`](Self::tick) does. If the request still has no lease at
    /// its deadline, it leaves the queue and times out. If it was granted a lease that has since
    /// expired, it requests a new one, or renews that lease during its minimum hold.
    ///
    /// An id that was passed to [`release`](Self::release) or [`leave`](Self::leave) is rejected.
    pub fn resume(
        &mut self,
        now: Timestamp,
        request: &AcquireRequest,
        deadline: Timestamp,
    ) -> (Result<Turn, Refusal>, Vec<WakeUp>) {
        let mut wake_ups = self.tick(now);
        let id = request.id();

        let outcome = match self.look_up_id(now, request) {
            Ok(IdStatus::Live(grant)) if self.leases.find_held(now, id).is_some() => {
                Ok(Turn::Granted(grant))
            }
            Ok(IdStatus::Live(grant)) => {
                Ok(Turn::Granted(self.refresh(now, request).unwrap_or(grant)))
            }
            _ if now >= deadline => {
                let held = self.held(now, request);
                wake_ups.extend(self.leave(now, id));
                Ok(Turn::TimedOut(held))
            }
            Ok(IdStatus::Queued) => Ok(Turn::Waiting),
            Ok(IdStatus::New) => {
                let (outcome, more) = self.acquire(now, request, deadline);
                wake_ups.extend(more);
                outcome
            }
            Ok(IdStatus::Released) => Err(Refusal::IdReused),
            Err(refusal) => Err(refusal),
        };

        // The outcome already tells this request about its grant.
        wake_ups.retain(|wake_up| wake_up.id != id);
        (outcome, wake_ups)
    }

    /// Looks up the request's id, or returns why the request is refused.
    pub(super) fn look_up_id(
        &self,
        now: Timestamp,
        request: &AcquireRequest,
    ) -> Result<IdStatus, Refusal> {
        let id = request.id();
        let lease = self.leases.find(now, id);
        let waiter = self.queue.find(id);

        let claim = lease.map(|lease| &lease.claim).or(waiter.map(|waiter| &waiter.claim));
        if claim.is_some_and(|claim| !claim.same_terms(request)) {
            return Err(Refusal::IdReused);
        }

        match lease {
            Some(lease) if lease.released => Ok(IdStatus::Released),
            Some(lease) => Ok(IdStatus::Live(lease.grant())),
            None if waiter.is_some_and(|waiter| waiter.is_waiting(now)) => Ok(IdStatus::Queued),
            // The waiter's deadline has passed, so its id is given up, though the waiter is still
            // in the queue.
            None if waiter.is_some() => Err(Refusal::IdReused),
            None if self.tombstones.contains(now, id) => Err(Refusal::IdReused),
            None if self.limit_differs(now, request) => Err(Refusal::LimitMismatch),
            None => Ok(IdStatus::New),
        }
    }

    /// Whether nobody waits, and the request fits beside the live leases.
    pub(super) fn is_free_for(&self, now: Timestamp, request: &AcquireRequest) -> bool {
        self.queue.waiting(now).next().is_none()
            && self.leases.admits(now, request.mode(), request.permits())
    }

    /// Extends the lease of the request's id, which keeps its token. `None` if the id has no lease,
    /// or has released it.
    pub(super) fn refresh(&mut self, now: Timestamp, request: &AcquireRequest) -> Option<Grant> {
        let token = self.leases.find_unreleased(now, request.id())?.token;
        self.leases.update(request.id(), |lease| {
            lease.extend(now, request.ttl());
            lease.is_undelivered = false;
        });
        Some(Grant { token, ttl: request.ttl(), since: now })
    }

    /// What is in the way of the request: others in the queue, or leases.
    pub(super) fn held(&self, now: Timestamp, request: &AcquireRequest) -> Contention {
        let first = self.queue.waiting(now).next();
        let others_are_ahead = first.is_some_and(|waiter| waiter.claim.id != request.id());
        let reason =
            if others_are_ahead { ContentionReason::Queue } else { ContentionReason::Lease };

        let named = || self.leases.named(now);
        Contention {
            reason,
            retry_after: self.leases.next_end(now).map(|end| end.since(now)),
            holders: named()
                .take(MAX_REPORTED_HOLDERS)
                .map(|lease| lease.claim.holder.clone())
                .collect(),
            held_for: named().next().map(|lease| now.since(lease.granted_at)),
        }
    }

    /// Whether the waiting request is the first in the queue, and fits beside the live leases.
    fn is_next(&self, now: Timestamp, request: &AcquireRequest) -> bool {
        let first = self.queue.waiting(now).next();
        first.is_some_and(|waiter| waiter.claim.id == request.id())
            && self.leases.admits(now, request.mode(), request.permits())
    }

    /// Whether the request has another limit of permits than the key's leases and waiters. Writers
    /// and readers have no limit, so they never differ.
    fn limit_differs(&self, now: Timestamp, request: &AcquireRequest) -> bool {
        let wanted = finite_limit(request.mode());
        wanted.is_some() && self.limit_in_use(now).is_some_and(|limit| Some(limit) != wanted)
    }

    /// The limit of permits of the key's leases and waiters; `None` if none of them has a limit.
    /// There is only one, since `look_up_id` refuses any other.
    pub(super) fn limit_in_use(&self, now: Timestamp) -> Option<Limit> {
        self.leases.limit(now).or_else(|| self.queue.limit(now))
    }
}

//! Waiting in the queue.

use leasehold::{
    Contention, ContentionReason, LeaseId, LockKey, Result, Timestamp,
    backend::{Acquire, AcquireRequest, Grant, TryAcquire},
};

use super::{
    Call, Machine,
    key::{Lease, Waiter},
};
use crate::broken::bug::Bug;

/// The state of a waiter.
pub(in crate::broken) enum Turn {
    Over(Acquire),
    Waits(Call),
}

impl Machine {
    /// Asks for the keys, and joins the queue if they can't be granted. A request for several keys
    /// joins no queue. It tries again at every change.
    pub(in crate::broken) fn enqueue(
        &mut self,
        now: Timestamp,
        request: &AcquireRequest,
        deadline: Timestamp,
        late: bool,
    ) -> Result<Turn> {
        if let TryAcquire::Granted(grant) = self.try_acquire(now, request)? {
            return Ok(self.granted(request, grant));
        }
        let id = request.id();
        let key = self.key(request.key());
        let released = key.find(id).is_some();
        let queued = key.queue.iter().any(|waiter| waiter.request.id() == id);
        if request.keys().len() == 1 && !queued && !released {
            let request = request.clone();
            key.queue.push_back(Waiter { request, since: now, deadline });
        }
        self.calls += 1;
        let call = (id, self.calls);
        self.waiting.insert(call, None);
        self.resume(now, request, call, late)
    }

    /// Looks whether a waiting call can end now; `late` is whether its deadline has passed.
    pub(in crate::broken) fn resume(
        &mut self,
        now: Timestamp,
        request: &AcquireRequest,
        call: Call,
        late: bool,
    ) -> Result<Turn> {
        let turn = self.look(now, request, call, late);
        if !matches!(turn, Ok(Turn::Waits(_))) {
            self.waiting.remove(&call);
        }
        turn
    }

    fn look(
        &mut self,
        now: Timestamp,
        request: &AcquireRequest,
        call: Call,
        late: bool,
    ) -> Result<Turn> {
        self.settle(now);
        let id = request.id();
        if let Some(grant) = self.waiting.get(&call).copied().flatten() {
            self.mark_received(request);
            return Ok(self.granted(request, grant));
        }
        let waits = self.key(request.key()).queue.iter().any(|waiter| waiter.request.id() == id);
        if !waits && let TryAcquire::Granted(grant) = self.try_acquire(now, request)? {
            return Ok(self.granted(request, grant));
        }
        if !late {
            return Ok(Turn::Waits(call));
        }
        if self.has(Bug::TimeoutAsGrant) {
            let grant = self.key(request.key()).leases.first().map(|lease| lease.grant());
            if let Some(grant) = grant {
                return Ok(Turn::Over(Acquire::Granted(grant)));
            }
        }
        if !self.has(Bug::TimedOutWaiterIsGranted) {
            self.leave(now, request.keys(), id);
        }
        Ok(Turn::Over(Acquire::TimedOut(Contention::because(ContentionReason::Lease))))
    }

    /// Ends a wait with this grant. The other calls that wait under the same id get it too, and
    /// keep it even if the lease ends before they look.
    fn granted(&mut self, request: &AcquireRequest, grant: Grant) -> Turn {
        let others = self.calls_of(request.id());
        others.filter(|slot| slot.is_none()).for_each(|slot| *slot = Some(grant));
        Turn::Over(Acquire::Granted(grant))
    }

    /// The grants of the calls that wait under this id.
    pub(super) fn calls_of(&mut self, id: LeaseId) -> impl Iterator<Item = &mut Option<Grant>> {
        self.waiting.range_mut((id, 0)..=(id, u64::MAX)).map(|(_, slot)| slot)
    }

    /// Ends a waiting call that was dropped. Its lease and its place in the queue stay if another
    /// call waits under the same id, or if a caller has received the grant.
    pub(in crate::broken) fn abandon(
        &mut self,
        now: Timestamp,
        request: &AcquireRequest,
        call: Call,
    ) {
        self.waiting.remove(&call);
        let id = request.id();
        let received = |lease: &Lease| lease.id == id && lease.received;
        let others = self.calls_of(id).next().is_some();
        if !others && !request.keys().iter().any(|key| self.key(key).leases.iter().any(received)) {
            self.leave(now, request.keys(), id);
        }
    }

    /// Gives up a wait: its place in the queue, or the lease it was just granted.
    pub(in crate::broken) fn leave(&mut self, now: Timestamp, keys: &[LockKey], id: LeaseId) {
        for key in keys {
            let key = self.key(key);
            key.queue.retain(|waiter| waiter.request.id() != id);
            let was_released = !key.dead.insert(id);
            key.leases.retain(|lease| lease.id != id || (lease.released && was_released));
        }
        self.settle(now);
    }
}

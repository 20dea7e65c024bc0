//! Notifies holders when a revocation or a server clock step ends their leases early.

use std::{fmt::Debug, sync::Weak, time::Duration};

use crate::{LeaseId, LockKey, Timestamp, mutex::Mutex};

/// Receives notifications as soon as leases end early. Every [`Locker`](crate::Locker) registers
/// one.
pub trait RevocationListener: Debug + Send + Sync {
    /// Called when the lease `id` is revoked. The ID may be unknown to the listener, and one
    /// revocation may be reported more than once.
    ///
    /// This method must not block.
    fn revoked(&self, id: LeaseId);

    /// Like [`revoked`](Self::revoked), but identifies which of the lease's keys was revoked.
    ///
    /// The default implementation calls `revoked`.
    fn revoked_on(&self, id: LeaseId, _key: &LockKey) {
        self.revoked(id);
    }

    /// Like [`revoked_on`](Self::revoked_on), for a message that anyone could have sent.
    ///
    /// A locker first checks whether the lease is still held. The default implementation calls
    /// `revoked_on`.
    fn may_be_revoked(&self, id: LeaseId, key: &LockKey) {
        self.revoked_on(id, key);
    }

    /// Called when the server is unreachable, and a failover or restart may lose the lease `id`.
    ///
    /// The lease can no longer be relied on, but must still be released. The default implementation
    /// calls [`revoked`](Self::revoked).
    fn unconfirmed(&self, id: LeaseId) {
        self.revoked(id);
    }

    /// Called when the backend's clock has stepped forward by at most `by`.
    ///
    /// The step was detected in the response to a request sent at `seen`. A lease that was granted
    /// or extended by an earlier request expires `by` sooner than the backend reported. This method
    /// must not block.
    fn clock_stepped(&self, by: Duration, seen: Timestamp);

    /// Called when the backend starts or resumes receiving revocations, and may have missed some.
    ///
    /// A locker responds by checking immediately that its leases are still held. This method must
    /// not block. The default implementation does nothing.
    fn may_have_missed(&self) {}

    /// Called with how long a holder may rely on a grant or an extension, whatever its TTL is.
    /// `None` means the whole TTL. The response to a request sent at `seen` has shown the limit.
    ///
    /// A server that waits only this long for lost leases after a failover reports it before each
    /// longer grant or extension returns. A locker then confirms its longer leases regularly, and
    /// ends one with [`Loss::Unconfirmed`](crate::Loss::Unconfirmed) if that fails for this long.
    /// This method must not block. The default implementation does nothing.
    fn confirmations_limited(&self, _limit: Option<Duration>, _seen: Timestamp) {}

    /// Called with the cause of a quarantine and its remedy, before a refused request returns.
    ///
    /// A locker puts the text into that request's error. This method must not block. The default
    /// implementation does nothing.
    fn quarantine_explained(&self, _explanation: &str) {}
}

/// A backend's set of revocation listeners.
///
/// Call the matching `notify_*` method for each event.
#[derive(Debug, Default)]
pub struct RevocationListeners(Mutex<Vec<Weak<dyn RevocationListener>>>);

impl RevocationListeners {
    /// Subscribes `listener` until it is dropped. Adding the same listener again has no effect.
    pub fn add(&self, listener: Weak<dyn RevocationListener>) {
        let mut listeners = self.0.lock();
        listeners.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&listener));
        listeners.push(listener);
    }

    /// Notifies all listeners that the lease `id` was revoked.
    pub fn notify_revoked(&self, id: LeaseId) {
        self.each(|listener| listener.revoked(id));
    }

    /// Notifies all listeners that the lease `id` was revoked on `key`.
    pub fn notify_revoked_on(&self, id: LeaseId, key: &LockKey) {
        self.each(|listener| listener.revoked_on(id, key));
    }

    /// Notifies all listeners of an unverified revocation of the lease `id` on `key`.
    pub fn notify_may_be_revoked(&self, id: LeaseId, key: &LockKey) {
        self.each(|listener| listener.may_be_revoked(id, key));
    }

    /// Notifies all listeners of a forward clock step. See [`RevocationListener::clock_stepped`].
    pub fn notify_clock_stepped(&self, by: Duration, seen: Timestamp) {
        self.each(|listener| listener.clock_stepped(by, seen));
    }

    /// Notifies all listeners that earlier revocations may have been missed.
    pub fn notify_may_have_missed(&self) {
        self.each(|listener| listener.may_have_missed());
    }

    /// Notifies all listeners of a lease that is [unconfirmed](RevocationListener::unconfirmed).
    pub fn notify_unconfirmed(&self, id: LeaseId) {
        self.each(|listener| listener.unconfirmed(id));
    }

    /// Notifies all listeners of [a limit](RevocationListener::confirmations_limited).
    pub fn notify_confirmations_limited(&self, limit: Option<Duration>, seen: Timestamp) {
        self.each(|listener| listener.confirmations_limited(limit, seen));
    }

    /// Notifies all listeners of [an explanation](RevocationListener::quarantine_explained).
    pub fn notify_quarantine_explained(&self, explanation: &str) {
        self.each(|listener| listener.quarantine_explained(explanation));
    }

    fn each(&self, notify: impl Fn(&dyn RevocationListener)) {
        // The list is copied, so that no listener runs while the mutex is held.
        let listeners = self.0.lock().clone();
        for listener in listeners.iter().filter_map(Weak::upgrade) {
            notify(&*listener);
        }
    }
}

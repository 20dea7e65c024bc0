//! Notifies holders whose leases end early: by an administrator, or by a step of the backend's
//! clock.

use std::{fmt::Debug, sync::Weak, time::Duration};

use crate::{LeaseId, LockKey, Timestamp, mutex::Mutex};

/// Is notified at once when leases end early. Each [`Locker`](crate::Locker) has such a listener.
pub trait RevocationListener: Debug + Send + Sync {
    /// The lease of `id` was revoked. Called for ids the listener may not know; must not block.
    fn revoked(&self, id: LeaseId);

    /// As [`revoked`](Self::revoked), for a backend that knows which of the lease's keys was
    /// revoked. By default it calls `revoked`.
    fn revoked_on(&self, id: LeaseId, _key: &LockKey) {
        self.revoked(id);
    }

    /// The lease of `id` can't be relied on: the server is out of reach, and a replica may take
    /// over without it. It still has to be released. By default this calls
    /// [`revoked`](Self::revoked).
    fn unconfirmed(&self, id: LeaseId) {
        self.revoked(id);
    }

    /// The backend's clock stepped forward, by `by` at the most. The answer to a request that was
    /// sent at `seen` showed it. A lease that was granted or extended by a request sent before
    /// `seen` ends `by` sooner than the backend had said. Must not block.
    fn clock_stepped(&self, by: Duration, seen: Timestamp);

    /// Revocations before this call may have been missed: the backend receives them only from now
    /// on, or again after an interruption. A locker then asks at once whether its leases are still
    /// held. Must not block. By default it does nothing.
    fn may_have_missed(&self) {}
}

/// The listeners of a backend. The backend keeps this list, and calls one of its `notify` methods
/// for each event.
#[derive(Debug, Default)]
pub struct RevocationListeners(Mutex<Vec<Weak<dyn RevocationListener>>>);

impl RevocationListeners {
    /// Notifies `listener` from now on, until it is dropped. A listener that is added twice is
    /// notified once.
    pub fn add(&self, listener: Weak<dyn RevocationListener>) {
        let mut listeners = self.0.lock();
        listeners.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&listener));
        listeners.push(listener);
    }

    /// Notifies all listeners that the lease of `id` was revoked.
    #[doc(alias = "tell")]
    pub fn notify_revoked(&self, id: LeaseId) {
        self.each(|listener| listener.revoked(id));
    }

    /// Notifies all listeners that the lease of `id` was revoked on this key.
    #[doc(alias = "tell_on")]
    pub fn notify_revoked_on(&self, id: LeaseId, key: &LockKey) {
        self.each(|listener| listener.revoked_on(id, key));
    }

    /// Notifies all listeners of a forward step of the clock; see
    /// [`RevocationListener::clock_stepped`].
    #[doc(alias = "tell_step")]
    pub fn notify_clock_stepped(&self, by: Duration, seen: Timestamp) {
        self.each(|listener| listener.clock_stepped(by, seen));
    }

    /// Notifies all listeners that revocations may have been missed before.
    #[doc(alias = "tell_missed")]
    pub fn notify_may_have_missed(&self) {
        self.each(|listener| listener.may_have_missed());
    }

    /// Notifies all listeners of a lease that is [unconfirmed](RevocationListener::unconfirmed).
    pub fn notify_unconfirmed(&self, id: LeaseId) {
        self.each(|listener| listener.unconfirmed(id));
    }

    /// The former name of [`notify_revoked`](Self::notify_revoked).
    #[cfg_attr(not(semver), doc(hidden))]
    #[deprecated(note = "renamed to `notify_revoked`")]
    pub fn tell(&self, id: LeaseId) {
        self.notify_revoked(id);
    }

    /// The former name of [`notify_revoked_on`](Self::notify_revoked_on).
    #[cfg_attr(not(semver), doc(hidden))]
    #[deprecated(note = "renamed to `notify_revoked_on`")]
    pub fn tell_on(&self, id: LeaseId, key: &LockKey) {
        self.notify_revoked_on(id, key);
    }

    /// The former name of [`notify_clock_stepped`](Self::notify_clock_stepped).
    #[cfg_attr(not(semver), doc(hidden))]
    #[deprecated(note = "renamed to `notify_clock_stepped`")]
    pub fn tell_step(&self, by: Duration, seen: Timestamp) {
        self.notify_clock_stepped(by, seen);
    }

    /// The former name of [`notify_may_have_missed`](Self::notify_may_have_missed).
    #[cfg_attr(not(semver), doc(hidden))]
    #[deprecated(note = "renamed to `notify_may_have_missed`")]
    pub fn tell_missed(&self) {
        self.notify_may_have_missed();
    }

    fn each(&self, notify: impl Fn(&dyn RevocationListener)) {
        // The list is copied, so that no listener runs while the mutex is held.
        let listeners = self.0.lock().clone();
        for listener in listeners.iter().filter_map(Weak::upgrade) {
            notify(&*listener);
        }
    }
}

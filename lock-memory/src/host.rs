//! A simulated host, which a test can partition from the backend.

use std::time::Duration;

use leasehold::{
    LeaseId, LockKey, Timestamp,
    backend::{RevocationListener, RevocationListeners},
};

use crate::faults::FaultInjector;

#[derive(Debug, Default)]
pub(crate) struct Host {
    /// Applied to each call before the faults of the whole backend.
    pub(crate) faults: FaultInjector,
    /// The lockers of this host.
    pub(crate) listeners: RevocationListeners,
}

impl Host {
    fn notify_if_reachable(&self, notify: impl FnOnce(&RevocationListeners)) {
        if !self.faults.has_outage() {
            notify(&self.listeners);
        }
    }
}

impl RevocationListener for Host {
    fn revoked(&self, id: LeaseId) {
        self.notify_if_reachable(|listeners| listeners.notify_revoked(id));
    }

    fn revoked_on(&self, id: LeaseId, key: &LockKey) {
        self.notify_if_reachable(|listeners| listeners.notify_revoked_on(id, key));
    }

    fn clock_stepped(&self, by: Duration, seen: Timestamp) {
        self.notify_if_reachable(|listeners| listeners.notify_clock_stepped(by, seen));
    }
}

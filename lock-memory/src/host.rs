//! One host's connection to the backend, which a test can cut.

use std::time::Duration;

use leasehold::{
    LeaseId, LockKey, Timestamp,
    backend::{RevocationListener, RevocationListeners},
};

use crate::switches::Switches;

#[derive(Debug, Default)]
pub(crate) struct Host {
    /// A call passes these before it comes to the switches of the whole backend.
    pub(crate) switches: Switches,
    /// The lockers of this host.
    pub(crate) listeners: RevocationListeners,
}

impl Host {
    fn notify_unless_cut_off(&self, notify: impl FnOnce(&RevocationListeners)) {
        if !self.switches.has_outage() {
            notify(&self.listeners);
        }
    }
}

impl RevocationListener for Host {
    fn revoked(&self, id: LeaseId) {
        self.notify_unless_cut_off(|listeners| listeners.notify_revoked(id));
    }

    fn revoked_on(&self, id: LeaseId, key: &LockKey) {
        self.notify_unless_cut_off(|listeners| listeners.notify_revoked_on(id, key));
    }

    fn clock_stepped(&self, by: Duration, seen: Timestamp) {
        self.notify_unless_cut_off(|listeners| listeners.notify_clock_stepped(by, seen));
    }
}

//! What earlier knocks have shown about each address.

use leasehold::__internal::Mutex;
use redis::ConnectionAddr;

/// How an address has treated knocks. Only a response proves that it does not ignore them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnockSupport {
    Unknown,
    /// The port was closed, as during a restart.
    Refused,
    /// One was closed without a response. A full server, or a load balancer without a server, does
    /// that to every connection.
    Closed,
    Responds,
}

#[derive(Default)]
pub(crate) struct KnockHistory(Mutex<Vec<(ConnectionAddr, KnockSupport)>>);

impl KnockHistory {
    pub(crate) fn get(&self, address: &ConnectionAddr) -> KnockSupport {
        let entries = self.0.lock();
        let entry = entries.iter().find(|(known, _)| known == address);
        entry.map_or(KnockSupport::Unknown, |(_, support)| *support)
    }

    pub(super) fn record(&self, address: &ConnectionAddr, support: KnockSupport) {
        let mut entries = self.0.lock();
        match entries.iter_mut().find(|(known, _)| known == address) {
            Some((_, KnockSupport::Responds)) => {}
            Some((_, earlier)) => *earlier = support,
            None => entries.push((address.clone(), support)),
        }
    }

    pub(crate) fn forget(&self, address: &ConnectionAddr) {
        self.0.lock().retain(|(known, _)| known != address);
    }
}

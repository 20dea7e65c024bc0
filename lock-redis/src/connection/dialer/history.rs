//! Remembers what earlier connections and knocks have shown, so that `node/connector` can decide
//! when to dial again.
//!
//! A *knock* sends a few bytes on a new connection, to see whether the server reacts. Some proxies
//! ignore knocks, so silence means something only at an address that has responded before.

use std::time::Duration;

use leasehold::__internal::Mutex;
use redis::ConnectionAddr;

/// How an address has treated knocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnockSupport {
    /// No knock has had a reaction.
    Unknown,
    /// The port was closed, as during a restart.
    Refused,
    /// The peer accepted the connection, and closed it without a response. A full server, or a load
    /// balancer without a server, does that to every connection.
    Closed,
    /// The peer has sent data. Only this proves that the address does not ignore knocks.
    Responds,
}

#[derive(Default)]
pub(crate) struct History {
    /// The round trip during the fastest setup of a connection. `None` before the first one.
    best_round_trip: Mutex<Option<Duration>>,
    /// The addresses that have reacted to a knock.
    knocks: Mutex<Vec<(ConnectionAddr, KnockSupport)>>,
}

impl History {
    pub(super) fn best_round_trip(&self) -> Option<Duration> {
        *self.best_round_trip.lock()
    }

    pub(super) fn has_connected(&self) -> bool {
        self.best_round_trip().is_some()
    }

    pub(super) fn record_connection(&self, address: &ConnectionAddr, round_trip: Duration) {
        // A refused or closed knock describes only the outage that has just ended.
        if self.knock_support(address) != KnockSupport::Responds {
            self.forget_knocks(address);
        }

        let mut best = self.best_round_trip.lock();
        *best = Some(best.map_or(round_trip, |best| best.min(round_trip)));
    }

    pub(crate) fn knock_support(&self, address: &ConnectionAddr) -> KnockSupport {
        let entries = self.knocks.lock();
        let entry = entries.iter().find(|(known, _)| known == address);
        entry.map_or(KnockSupport::Unknown, |(_, support)| *support)
    }

    /// Replaces an earlier observation, unless that was a response.
    pub(super) fn record_knock(&self, address: &ConnectionAddr, support: KnockSupport) {
        let mut entries = self.knocks.lock();
        match entries.iter_mut().find(|(known, _)| known == address) {
            Some((_, KnockSupport::Responds)) => {}
            Some((_, earlier)) => *earlier = support,
            None => entries.push((address.clone(), support)),
        }
    }

    pub(crate) fn forget_knocks(&self, address: &ConnectionAddr) {
        self.knocks.lock().retain(|(known, _)| known != address);
    }
}

//! The current address of a server, which a failover can change.
//!
//! A connection takes a [`Moved`] signal together with the address, and so learns when it must be
//! replaced.

use std::{fmt, mem};

use redis::ConnectionAddr;

use super::ended::Moved;
use crate::watch;

/// The current address of a server. `Display` shows host and port, or the path of the socket, and
/// never the user or the password.
#[derive(Debug)]
pub(crate) struct Address(watch::Sender<ConnectionAddr>);

impl Address {
    pub(crate) fn new(address: ConnectionAddr) -> Self {
        Self(watch::Sender::new(address))
    }

    pub(crate) fn get(&self) -> ConnectionAddr {
        self.0.borrow().clone()
    }

    /// Sets the address, for example after a failover. Connections to the old one are replaced.
    pub(crate) fn set(&self, address: ConnectionAddr) {
        self.0.send_if_modified(|current| {
            let previous = mem::replace(current, address);
            previous != *current
        });
    }

    /// Causes all connections to the server to be replaced, by signalling a change without one.
    pub(crate) fn reconnect(&self) {
        self.0.send_if_modified(|_same| true);
    }

    /// Returns the current address, and a signal for its next change.
    pub(crate) fn watch(&self) -> (ConnectionAddr, Moved) {
        let mut receiver = self.0.subscribe();
        let current = receiver.borrow_and_update().clone();
        (current, Moved(receiver))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.borrow().fmt(f)
    }
}

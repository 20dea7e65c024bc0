//! The current address of a server, and notifications that its connections are obsolete.

use std::{fmt, pin::pin};

use futures::future::select;
use redis::ConnectionAddr;

use super::{commands::Closed, socket::Socket};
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
        self.0.send_if_modified(|current| std::mem::replace(current, address) != *current);
    }

    /// Causes all connections to the server to be replaced.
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

/// Signals that a server's address has changed, or that the server is no longer used.
#[derive(Clone, Debug)]
pub(crate) struct Moved(watch::Receiver<ConnectionAddr>);

impl Moved {
    pub(crate) async fn wait(mut self) {
        let _unused = self.0.changed().await;
    }
}

/// Signals that a connection is obsolete: the server has closed it, its executor is gone, or
/// another server has taken over.
#[derive(Clone, Debug)]
pub(crate) struct Ended {
    closed: Closed,
    moved: Moved,
}

impl Ended {
    pub(crate) fn new(socket: &Socket, moved: Moved) -> Self {
        Self { closed: socket.closed.clone(), moved }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.closed.is_closed() || self.moved.0.has_changed().unwrap_or(true)
    }

    /// Waits until the connection is obsolete.
    pub(crate) async fn wait(self) {
        select(pin!(self.closed.wait()), pin!(self.moved.wait())).await;
    }
}

//! The interface through which the simulator replaces the operating system.

use std::{io, pin::Pin, time::Duration};

use futures::future::BoxFuture;
use leasehold::Holder;
use redis::aio::AsyncStream;

/// An open connection.
pub type Socket = Pin<Box<dyn AsyncStream + Send + Sync>>;

/// A simulated machine, in place of the operating system.
pub trait Machine: Send + Sync {
    /// Opens a TCP connection. The simulated kernel sends keepalive probes after `idle`, and closes
    /// the connection if sent data is not acknowledged within `unacknowledged` plus a round trip.
    fn connect(
        &self,
        host: &str,
        port: u16,
        idle: Duration,
        unacknowledged: Duration,
    ) -> BoxFuture<'static, io::Result<Socket>>;

    /// Opens a TCP connection that is used only for a knock.
    fn connect_to_knock(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Socket>>;

    /// Describes the process, in place of [`Holder::this_process`].
    fn process(&self) -> Holder;

    /// Fails the simulation run. On a simulated machine, recovery checks its invariants after each
    /// event.
    fn report_broken(&self, invariant: &str);
}

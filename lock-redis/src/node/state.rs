//! The state that all connections to a server share.

use std::sync::{Arc, atomic::AtomicBool};

use leasehold::{__internal::Mutex, Timestamp};

use crate::{
    connection::{Address, ServerClock},
    key::Keyspace,
    recovery::{Process, Registration},
};

#[derive(Debug)]
pub(super) struct ServerState {
    pub(super) address: Arc<Address>,
    pub(super) process: Arc<Process>,
    /// The Redis keys on this server.
    pub(super) keyspace: Arc<Mutex<Keyspace>>,
    /// This process's handle to the server's registry. `None` without quarantine.
    pub(super) registration: Option<Arc<Registration>>,
    /// The server's clock, as estimated from its responses.
    pub(super) clock: ServerClock,
    /// Whether records without a Redis TTL were written since `sweep.rs` last looked for them.
    pub(super) wrote_in_bulk: AtomicBool,
    /// Whether a connection attempt has found the server slow and loading, and none has succeeded
    /// since.
    pub(super) is_loading: AtomicBool,
}

impl ServerState {
    /// Compares the server's time in a response with the local clock. The call was sent at `sent`.
    /// If the server's clock stepped forward, leases end early, and their holders are notified. If
    /// it stepped back, leases only end late.
    pub(super) fn compare_clocks(&self, sent: Timestamp, server_time: u64) {
        let process = &self.process;
        self.clock.compare(sent, process.runtime.clock(), server_time, &process.revocations);
    }
}

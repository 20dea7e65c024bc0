//! Logs when a server becomes unreachable, and when it is back.
//!
//! All connections to a server report their attempts to one [`OutageLog`], so that an outage
//! causes a few messages instead of one per retry.

use std::collections::BTreeSet;

use leasehold::{__internal::Mutex, Error, Timestamp, observe};

use super::connector::Connector;

/// The maximum number of causes logged per outage, since their text may differ each time.
const MAX_LOGGED_CAUSES: usize = 8;

/// Logs the outages of one server. While a connection to it can't be made, each new cause is logged
/// once. When all connections are back, that is logged too.
#[derive(Debug, Default)]
pub(super) struct OutageLog(Mutex<Outage>);

/// Identifies one of a server's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ConnectionId {
    /// The connection for commands with this index.
    Lane(usize),
    /// The pub/sub connection.
    Subscription,
}

#[derive(Debug, Default)]
struct Outage {
    /// The connections whose last attempt has failed. The outage lasts while there are any.
    failing: BTreeSet<ConnectionId>,
    began: Timestamp,
    logged_causes: Vec<String>,
}

impl OutageLog {
    /// Records a connection attempt, with its error if it failed.
    pub(super) fn record_attempt(
        &self,
        connection: ConnectionId,
        connector: &Connector,
        error: Option<&Error>,
    ) {
        let server = connector.address().to_string();
        let now = connector.runtime().now();
        match error {
            Some(error) => self.0.lock().record_failure(connection, &server, now, error),
            None => self.0.lock().record_success(connection, &server, now),
        }
    }
}

impl Outage {
    fn record_failure(
        &mut self,
        connection: ConnectionId,
        server: &str,
        now: Timestamp,
        error: &Error,
    ) {
        if self.failing.is_empty() {
            self.began = now;
        }
        self.failing.insert(connection);

        let cause = error.to_string();
        if self.logged_causes.len() < MAX_LOGGED_CAUSES && !self.logged_causes.contains(&cause) {
            self.logged_causes.push(cause);
            let error: &(dyn std::error::Error + 'static) = error;
            observe::warn!(server, error, "the server can't be reached, trying again");
        }
    }

    fn record_success(&mut self, connection: ConnectionId, server: &str, now: Timestamp) {
        let was_failing = self.failing.remove(&connection);
        if was_failing && self.failing.is_empty() {
            let lasted = now.since(self.began);
            self.logged_causes.clear();
            observe::info!(server, ?lasted, "connected to the server again");
        }
    }
}

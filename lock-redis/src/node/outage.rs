//! Logs when a server becomes unreachable, and when it is back.

use std::collections::BTreeSet;

use leasehold::{__internal::Mutex, Error, Timestamp, observe};

use super::connector::Connector;

/// The maximum number of causes logged per outage, since their text may differ each time.
const MAX_LOGGED_CAUSES: usize = 8;

/// Logs the outages of one server. While a connection to it can't be made, each new cause is logged
/// once. When all connections are back, that is logged too.
#[derive(Debug, Default)]
pub(crate) struct OutageLog(Mutex<Outage>);

#[derive(Debug, Default)]
struct Outage {
    /// The indices of the connections that fail to connect.
    failing: BTreeSet<usize>,
    since: Timestamp,
    causes: Vec<String>,
}

impl OutageLog {
    /// Records a connection attempt, with its error if it failed.
    pub(super) fn report_attempt(
        &self,
        connection: usize,
        connector: &Connector,
        failed: Option<&Error>,
    ) {
        let server = connector.address().to_string();
        let at = connector.runtime().now();
        let mut outage = self.0.lock();

        let Some(error) = failed else {
            if outage.failing.remove(&connection) && outage.failing.is_empty() {
                let lasted = at.since(outage.since);
                outage.causes.clear();
                observe::info!(server, ?lasted, "connected to the server again");
            }
            return;
        };

        if outage.failing.is_empty() {
            outage.since = at;
        }
        outage.failing.insert(connection);

        let cause = error.to_string();
        if outage.causes.len() < MAX_LOGGED_CAUSES && !outage.causes.contains(&cause) {
            outage.causes.push(cause);
            let error: &(dyn std::error::Error + 'static) = error;
            observe::warn!(server, error, "the server can't be reached, trying again");
        }
    }
}

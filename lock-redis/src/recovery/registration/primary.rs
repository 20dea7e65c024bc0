//! The methods of [`Registration`] that check whether the server is still the primary.
//!
//! With Sentinel or in a Cluster, the *majority* of the Sentinels or primaries is asked. Behind a
//! single address nobody can be asked, so `node/successor.rs` connects to that address again, and
//! looks for a *successor*: a replica that has taken over.

use leasehold::Timestamp;
use redis::Value;

use super::Registration;
use crate::recovery::server::{Setup, Window, stored_start};

impl Registration {
    /// Asks the majority to confirm the primary. Concurrent callers share one query.
    pub(crate) async fn query_majority(&self) {
        if self.settings.setup == Setup::Address {
            return;
        }

        let began = self.now();
        let mut responded_at = self.majority_responded_at.lock().await;
        let primary = self.with(|server, _| Some(server.trust.as_ref()?.primary.clone()));
        // The primary is not known before the first heartbeat.
        let Some(primary) = primary else { return };
        if *responded_at > began {
            // Another caller's query has completed while this one waited for the lock.
            return;
        }

        if let Some(confirmation) = self.majority.confirm(&primary, &self.address).await {
            let window =
                if self.majority.has_short_window() { Window::Short } else { Window::Full };
            let replicas = self.majority.replicas();
            self.with(|server, _| server.confirm(&primary, confirmation, window, replicas));
        }
        *responded_at = self.now();
    }

    /// Whether the last attempt to confirm the primary for an operation has failed, or the
    /// Sentinels may not have named it yet. A promoted server rejects heartbeats until they have.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        let has_sentinels = self.settings.setup == Setup::Sentinels;
        self.with(|server, _| {
            server.last_confirmation_failed || (has_sentinels && !server.epoch.is_settled())
        })
    }

    /// When a heartbeat is due so that the replicas keep confirming the primary. `None` without
    /// replicas, or if this process has never used a lock.
    pub(crate) fn heartbeat_due_for_replicas(&self) -> Option<Timestamp> {
        self.with(|server, leases| {
            if !leases.demand.has_used_lock() {
                return None;
            }
            server.trust.as_ref()?.heartbeat_due_for_replicas(server.last_heartbeat.sent)
        })
    }

    /// Returns whether to look for a successor now, and if so records that the search begins.
    pub(crate) fn begin_successor_search(&self) -> bool {
        // A majority would name the successor itself.
        if self.settings.setup != Setup::Address {
            return false;
        }

        self.with(|server, leases| {
            let Some(trust) = &mut server.trust else { return false };
            let awaited_for = leases.demand.longest_ttl() + self.settings.failover_margin;
            trust.successor_search.begin(awaited_for, self.now())
        })
    }

    /// Whether another server's epoch began after the one that this process is in. `stored` is the
    /// value of that server's epoch key. It is ignored unless its id begins with that server's
    /// `id_prefix`, since a replica inherits the key from its primary.
    pub(crate) fn is_later_epoch(&self, id_prefix: &str, stored: &Value) -> bool {
        let start = stored_start(id_prefix, stored);
        let own_start = self.with(|server, _| server.last_heartbeat.epoch_start);
        start.is_some_and(|start| start > own_start)
    }
}

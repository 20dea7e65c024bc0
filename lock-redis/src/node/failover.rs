//! Notices a restart, a flush or a failover sooner than the next heartbeat would.
//!
//! A holder must reclaim its leases before the quarantine ends. So while this process holds a lease
//! on a node, two background loops run twice a second:
//!
//! - [`keep_checking_epoch`] sends an *epoch check*, a no-op write that shows whether the server
//!   has lost data, is no longer the primary, or has stopped responding.
//! - [`keep_querying_majority`] asks the other primaries of a Cluster if this one was replaced.
//!
//! A replaced primary may simply not respond. So while an epoch check or a heartbeat (`check.rs`)
//! awaits its response, the other methods here run two things beside it:
//!
//! - A *lookup* asks where the primary is, and updates the node's address.
//! - A *majority query* asks the Sentinels or the other primaries to confirm this primary.

use std::{
    pin::{Pin, pin},
    sync::Weak,
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, pending, select},
};
use leasehold_net::{DIAL_INTERVAL, PROBE_DELAY};

use super::{
    link::Link,
    server::{FIRST_LANE, Node},
};
use crate::timing::EPOCH_CHECK_INTERVAL;

/// The delay between two lookups of the primary while a response is late.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(200);

/// How often the majority is queried while a response is pending.
const MAJORITY_INTERVAL: Duration = EPOCH_CHECK_INTERVAL;

pub(super) fn keep_checking_epoch(node: Weak<Node>) -> BoxFuture<'static, ()> {
    repeat_while_holding(node, |node| node.check_epoch().boxed()).boxed()
}

pub(super) fn keep_querying_majority(node: Weak<Node>) -> BoxFuture<'static, ()> {
    repeat_while_holding(node, |node| node.query_majority_if_urgent().boxed()).boxed()
}

/// Repeats `check` whenever this process holds a lease on the node, until the node is dropped.
async fn repeat_while_holding(weak: Weak<Node>, check: fn(&Node) -> BoxFuture<'_, ()>) {
    let Some(runtime) = weak.upgrade().map(|node| node.connector.runtime().clone()) else { return };
    while let Some(node) = weak.upgrade() {
        // Without quarantine, there is no registration, and nothing to reclaim.
        let Some(registration) = node.registration() else { return };
        if let Some(mut lease_changes) = registration.until_holding() {
            // This process holds no lease, so sleep until that may have changed.
            drop(node);
            if lease_changes.changed().await.is_err() {
                return;
            }
        } else {
            // This process holds a lease.
            check(&node).await;
            drop(node);
        }
        runtime.sleep(EPOCH_CHECK_INTERVAL).await;
    }
}

impl Node {
    async fn check_epoch(&self) {
        // Without a connection, this starts a reconnect, which checks the epoch itself.
        let Some(link) = self.try_link(FIRST_LANE) else { return };
        let Some(session) = link.session() else { return };

        let epoch_check = pin!(session.check_epoch());
        let lookups = pin!(self.look_up_primary_while_late(&link));
        self.with_majority_queries(pin!(select(epoch_check, lookups))).await;

        // Start a reconnect if the connection has ended. `watch.rs` may still be waiting on it.
        drop(self.try_link(FIRST_LANE));
    }

    /// Asks the other primaries of a Cluster to confirm that this one is still the
    /// primary. Frequent queries are needed only if the Cluster can fail over so quickly that a
    /// confirmation is valid for just a short window.
    async fn query_majority_if_urgent(&self) {
        if let Some(registration) = self.registration()
            && self.connector.resolver().has_short_window()
        {
            registration.query_majority().await;
        }
    }

    /// Runs beside a request on `link`, and looks up the primary while the response is late, until
    /// the connection ends. One lookup is not enough: it may only find that the connections to the
    /// other Cluster nodes are dead too, and replace them.
    async fn look_up_primary_while_late(&self, link: &Link) {
        let mut delay = PROBE_DELAY;
        while !link.has_ended() {
            self.connector.runtime().sleep(delay).await;
            // On a connection that is always slow, the delay means nothing.
            let is_unusually_late = link.commands().detector().is_suspicious(PROBE_DELAY);
            if is_unusually_late {
                drop(self.connector.resolver().resolve(self.connector.address()).await);
            }
            delay = LOOKUP_INTERVAL;
        }
    }

    /// Awaits `work`, with majority queries beside it, and with lookups if the server is hung.
    pub(super) async fn with_failover_search<T: Send>(
        &self,
        work: Pin<&mut (impl Future<Output = T> + Send)>,
    ) -> T {
        let with_lookups = pin!(select(work, self.look_up_primary_while_hung().boxed()));
        let (output, _lookups) = self.with_majority_queries(with_lookups).await.factor_first();
        output
    }

    /// Looks up the primary whenever the server is hung, that is, ignores new connections too. The
    /// connections to such a server are kept, so no reconnect would discover its successor.
    ///
    /// This never returns, so `T` can be the output of the future that it is raced against.
    async fn look_up_primary_while_hung<T>(&self) -> T {
        let has_hung_server = |link: Link| link.commands().detector().is_server_silent();
        loop {
            self.connector.runtime().sleep(DIAL_INTERVAL).await;
            if self.try_link(FIRST_LANE).is_some_and(has_hung_server) {
                drop(self.connector.resolver().resolve(self.connector.address()).await);
            }
        }
    }

    /// Awaits `work`. While that takes long, this asks the majority of the Sentinels or of the
    /// Cluster's primaries which server is the primary.
    async fn with_majority_queries<T: Send>(
        &self,
        work: Pin<&mut (impl Future<Output = T> + Send)>,
    ) -> T {
        let endless_queries = pin!(async {
            let Some(registration) = self.registration() else { return pending().await };
            loop {
                self.connector.runtime().sleep(MAJORITY_INTERVAL).await;
                registration.query_majority().await;
            }
        });
        let (output, _queries) = select(work, endless_queries).await.factor_first();
        output
    }
}

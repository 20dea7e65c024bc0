//! The task that watches a server for as long as it is used: it follows failovers, reconnects at
//! once after a restart, and keeps this process in the server's registry.
//!
//! [`Node::ensure_watched`] runs these loops side by side in that task, where they apply:
//!
//! | Loop | What it does | When |
//! |---|---|---|
//! | `watch` | looks for a failover, and sends the heartbeat | every 3 s, or when the connection ends |
//! | `check_epoch` | notices a restart, a flush or a dead connection | twice a second, while holding |
//! | `query_voters` | asks a Cluster's other primaries about this one | twice a second, while holding |
//! | `complete_copies` | reads missing pieces of other manifests | when some are missing |
//! | `run_timer`, `keep_confirmed` | see `timers.rs` | between heartbeats |
//! | `sweep` | see `sweep.rs` | every 20 s |

use std::{
    ops::RangeInclusive,
    pin::{Pin, pin},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, pending, select, select_all},
};
use leasehold::{Error, Result, Timestamp, observe};
use leasehold_net::{DIAL_INTERVAL, PROBE_DELAY};

use super::{
    link::Link,
    server::Node,
    sweep::sweep,
    timers::{keep_confirmed, run_timer},
};
use crate::{
    connection::Ended,
    error::may_have_another_server,
    recovery::{Setup, Timer},
    timing::{EPOCH_CHECK_INTERVAL, HEARTBEAT_INTERVAL},
};

/// The delay after a failed check. Many processes may fail at the same time, and all must be back
/// within the shortest quarantine.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How often the majority is queried while a check is pending. The server may be silent because it
/// was replaced.
const MAJORITY_INTERVAL: Duration = EPOCH_CHECK_INTERVAL;

/// For how long the heartbeat may fail on a connection before that is replaced. If this does not
/// help, the next connection gets twice as long.
const FAILURE_TOLERANCE: RangeInclusive<Duration> =
    Duration::from_secs(2)..=Duration::from_secs(60);

impl Node {
    /// Starts the watching task unless it is running. If it ends with its executor, the next
    /// operation restarts it.
    pub(super) fn ensure_watched(&self) {
        if self.is_watched.load(Relaxed) || self.is_watched.swap(true, Relaxed) {
            return;
        }

        let running = Running(Arc::clone(&self.is_watched));
        let node = Weak::clone(&self.me);
        let publishes_manifest =
            self.registration().is_some_and(|registration| registration.publishes_manifest());
        let setup = self.connector.resolver().setup();
        let has_quarantine = self.registration().is_some();
        let needs_confirmation = setup == Setup::Sentinels && has_quarantine;

        self.connector.runtime().spawn(Box::pin(async move {
            let node = || Weak::clone(&node);
            let mut tasks = vec![watch(node()).boxed(), sweep(node()).boxed()];
            if has_quarantine {
                tasks.push(while_holding(node(), |node| node.check_epoch().boxed()).boxed());
                tasks.push(complete_copies(node()).boxed());
            }
            if setup == Setup::Cluster && has_quarantine {
                tasks.push(while_holding(node(), |node| node.query_voters().boxed()).boxed());
            }
            if publishes_manifest {
                tasks.extend(
                    [Timer::Manifest, Timer::Contact].map(|timer| run_timer(node(), timer).boxed()),
                );
            }
            tasks.extend(needs_confirmation.then(|| keep_confirmed(node()).boxed()));

            select_all(tasks).await;
            drop(running);
        }));
    }

    /// Whether the server's registry shows that this process holds nothing there.
    pub(crate) fn is_idle(&self) -> bool {
        self.registration().is_some_and(|registration| registration.is_idle())
    }

    /// Checks the server once, and sets `ended` to the end signal of the connection that it used.
    /// The heartbeat is skipped if a report was made after `due`.
    pub(super) async fn check(
        &self,
        due: Option<Timestamp>,
        ended: &mut Option<Ended>,
    ) -> Result<()> {
        let resolver = self.connector.resolver();
        let address = self.connector.address();
        let checked = async {
            resolver.watch(address, &*self.first_link().await?).await;
            // The Sentinels were just asked where the primary is, which confirms it too.
            if let Some(registration) =
                self.registration().filter(|_| resolver.setup() == Setup::Sentinels)
            {
                registration.query_majority().await;
            }

            // The server may have moved just now. A new connection reclaims this process's leases.
            let link = self.first_link().await?;
            *ended = Some(link.ended());
            link.send_heartbeat(due).await?;

            // An idle process has nothing to lose, and reads the settings with its next acquire.
            if !self.is_idle() {
                link.check_settings(link.runtime().now()).await?;
            }
            Ok(())
        };

        let checked = pin!(checked);
        let search = self.search_while_hung().boxed();
        let checked =
            self.with_majority_queries(pin!(select(checked, search))).await.factor_first().0;

        if matches!(&checked, Err(error) if may_have_another_server(error)) {
            resolver.resolve(address).await?;
        }
        checked
    }

    /// Lets a holder notice a new epoch, or a dead connection.
    async fn check_epoch(&self) {
        // Without a connection, this starts a reconnect, which checks the epoch itself.
        let Some(link) = self.try_link(0) else { return };
        let Some(session) = link.session() else { return };

        let epoch_check = pin!(session.check_epoch());
        let search = pin!(self.search_while_silent(&link));
        self.with_majority_queries(pin!(select(epoch_check, search))).await;

        // If the connection has ended, the regular check may still be waiting on it.
        drop(self.try_link(0));
    }

    /// Lets a holder in a Cluster notice a failover of which its primary knows nothing.
    async fn query_voters(&self) {
        if let Some(registration) = self.registration()
            && self.connector.resolver().has_short_window()
        {
            registration.query_majority().await;
        }
    }

    /// Looks for a new primary while a normally fast connection is silent, until the connection
    /// ends. The connections to the other Cluster nodes may be dead too, and the lookup then
    /// replaces them.
    async fn search_while_silent(&self, link: &Link) {
        let mut delay = PROBE_DELAY;
        while !link.has_ended() {
            self.connector.runtime().sleep(delay).await;
            if link.commands().detector().is_suspicious(PROBE_DELAY) {
                drop(self.connector.resolver().resolve(self.connector.address()).await);
            }
            delay = RETRY_DELAY;
        }
    }

    /// Looks for a new primary whenever the server ignores knocks, and never returns. Connections
    /// to such a server are kept, so no reconnect would discover its successor.
    async fn search_while_hung<T>(&self) -> T {
        let has_silent_server = |link: Link| link.commands().detector().is_server_silent();
        loop {
            self.connector.runtime().sleep(DIAL_INTERVAL).await;
            if self.try_link(0).is_some_and(has_silent_server) {
                drop(self.connector.resolver().resolve(self.connector.address()).await);
            }
        }
    }

    /// Awaits `work`, and asks the majority for the primary if that takes long.
    async fn with_majority_queries<T: Send>(
        &self,
        work: Pin<&mut (impl Future<Output = T> + Send)>,
    ) -> T {
        let queries = async {
            let Some(registration) = self.registration() else { return pending().await };
            loop {
                self.connector.runtime().sleep(MAJORITY_INTERVAL).await;
                registration.query_majority().await;
            }
        };
        select(work, pin!(queries)).await.factor_first().0
    }
}

/// The heartbeats that have failed in a row.
#[derive(Default)]
struct Failures {
    /// When the first one failed on the current connection.
    since: Option<Timestamp>,
    /// How many connections were replaced because of them.
    replaced: u32,
}

impl Failures {
    /// Replaces the connections if the heartbeat keeps failing, with any error. A proxy may reject
    /// everything on an old connection, but serve a new one.
    fn note(&mut self, node: &Node, error: &Error, ended: Option<&Ended>) {
        observe::debug!(%error, "heartbeat failed");
        // The nodes of a Cluster that is down should spend their time on the election, not on
        // handshakes.
        if ended.is_none_or(Ended::has_ended) || error.code() == Some("CLUSTERDOWN") {
            self.since = None;
            return;
        }

        let now = node.connector.runtime().now();
        let address = node.connector.address();
        let allowed = FAILURE_TOLERANCE.start().saturating_mul(2_u32.saturating_pow(self.replaced));
        if now.since(*self.since.get_or_insert(now)) < allowed.min(*FAILURE_TOLERANCE.end()) {
            return;
        }

        if self.replaced == 0 {
            let server = address.to_string();
            let error = error as &dyn std::error::Error;
            observe::warn!(server, error, "the heartbeat keeps failing: connecting again");
        }

        self.since = None;
        self.replaced = self.replaced.saturating_add(1);
        address.reconnect();
    }
}

/// Clears `Node::is_watched` when the watching task ends, or is dropped with its executor.
struct Running(Arc<AtomicBool>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

/// Repeats a check well within the shortest quarantine, while this process holds something on the
/// node. Ends when nothing else uses the node.
async fn while_holding(weak: Weak<Node>, check: fn(&Node) -> BoxFuture<'_, ()>) -> Option<()> {
    let runtime = weak.upgrade()?.connector.runtime().clone();
    loop {
        let node = weak.upgrade()?;
        let change = node.registration()?.until_holding();
        if change.is_none() {
            check(&node).await;
        }
        drop(node);

        if let Some(mut change) = change {
            change.changed().await.ok()?;
        }
        runtime.sleep(EPOCH_CHECK_INTERVAL).await;
    }
}

/// Reads missing pieces of other manifests as soon as they are known to be missing. This sends no
/// heartbeat, since a whole fleet may be returning at once.
async fn complete_copies(weak: Weak<Node>) -> Option<()> {
    let are_missing = weak.upgrade()?.registration()?.pieces_are_missing();
    loop {
        are_missing.notified().await;
        // Without a connection, this starts a reconnect, and the next heartbeat reads the pieces.
        if let Some(link) = weak.upgrade()?.try_link(0) {
            link.session()?.read_missing_pieces().await;
        }
    }
}

/// Checks the server when a heartbeat is due, and at once when its connection ends. The node is
/// held only during a check, so that this ends when nothing else uses the node.
async fn watch(weak: Weak<Node>) -> Option<()> {
    let mut node = weak.upgrade()?;
    let runtime = node.connector.runtime().clone();
    let is_due =
        node.registration().map(|registration| registration.heartbeat_is_due()).unwrap_or_default();
    let mut ended = node.first_link().await.ok().map(|link| link.ended());
    let mut failures = None::<Failures>;

    loop {
        let usual = node
            .registration()
            .map_or(HEARTBEAT_INTERVAL, |registration| registration.heartbeat_delay());
        let delay = if failures.is_some() { RETRY_DELAY } else { usual };
        let jitter = if node.is_idle() { 0.0 } else { runtime.entropy().unit() * 0.2 };
        drop(node);

        let delay = runtime.sleep(delay.mul_f64(1.0 - jitter));
        let due = async {
            match ended.take() {
                Some(ended) => drop(select(pin!(ended.wait()), delay).await),
                None => delay.await,
            }
        };
        select(pin!(is_due.notified()), pin!(due)).await;

        node = weak.upgrade()?;
        if let Some(slot) =
            node.registration().and_then(|registration| registration.take_stuck_slot())
        {
            node.connector.resolver().move_registry(slot);
        }
        match node.check(Some(runtime.now()), &mut ended).await {
            Ok(()) => {
                failures = None;
                node.search_for_successor();
            }
            Err(error) => failures.get_or_insert_default().note(&node, &error, ended.as_ref()),
        }
    }
}

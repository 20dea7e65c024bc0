//! The task that does a node's background work for as long as the node is in use.
//!
//! The task runs these loops concurrently, each only if the server's setup needs it:
//!
//! | File | What its loops do | When |
//! |---|---|---|
//! | `watch.rs` | look for a failover, and send the heartbeat | every 3 s, or when the connection ends |
//! | `failover.rs` | notice a restart, a flush or a failover quickly | twice a second, while a lease is held |
//! | `timers.rs` | do recovery's work between heartbeats | when recovery asks for it |
//! | `sweep.rs` | remove the records of crashed holders | every 20 s |
//!
//! The loops hold the node only weakly while they sleep. They end once it is dropped.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, select_all},
};

use super::{
    failover::{keep_checking_epoch, keep_querying_majority},
    server::Node,
    sweep::keep_sweeping,
    timers::{keep_confirming_primary, keep_reading_manifests, run_timer},
    watch::keep_watching,
};
use crate::recovery::{Setup, Timer};

impl Node {
    /// Starts the background task unless it is running. If the task ends with its executor, the
    /// next operation restarts it.
    pub(super) fn ensure_background_task(&self) {
        // Every operation calls this, so the usual case only reads the flag.
        if self.has_background_task.load(Relaxed) || self.has_background_task.swap(true, Relaxed) {
            return;
        }

        let flag = ClearOnDrop(Arc::clone(&self.has_background_task));
        let loops = self.background_loops();
        self.connector.runtime().spawn(Box::pin(async move {
            select_all(loops).await;
            drop(flag);
        }));
    }

    fn background_loops(&self) -> Vec<BoxFuture<'static, ()>> {
        let node = || Weak::clone(&self.weak_self);
        let mut loops = vec![keep_watching(node()).boxed(), keep_sweeping(node()).boxed()];

        // The other loops serve recovery, which is off without quarantine.
        let Some(registration) = self.registration() else { return loops };
        let setup = self.connector.resolver().setup();

        loops.push(keep_checking_epoch(node()));
        loops.push(keep_reading_manifests(node()).map(drop).boxed());
        if setup == Setup::Cluster {
            loops.push(keep_querying_majority(node()));
        }
        if registration.publishes_manifest() {
            loops.push(run_timer(node(), Timer::Manifest).map(drop).boxed());
            loops.push(run_timer(node(), Timer::Contact).map(drop).boxed());
        }
        if setup == Setup::Sentinels {
            loops.push(keep_confirming_primary(node()).map(drop).boxed());
        }
        loops
    }
}

/// Clears `Node::has_background_task` when the task ends, or is dropped with its executor.
struct ClearOnDrop(Arc<AtomicBool>);

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

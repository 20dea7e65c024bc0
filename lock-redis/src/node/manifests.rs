//! The tasks that keep this process's manifest at a server current, and that give up unconfirmed
//! leases.
//!
//! They are two, since the second must be on time while the first waits for the server.

use std::{sync::Weak, time::Duration};

use leasehold::observe;

use super::server::Node;
use crate::recovery::Upkeep;

/// How often each looks at the leases, at most. A change reaches the manifest within this time.
const TICK: Duration = Duration::from_millis(200);

impl Node {
    /// Writes the manifest of this process now. If that fails, [`keep_manifest`] tries again in a
    /// moment.
    pub(crate) async fn update_manifest(&self) {
        let Some(registration) = self.registration() else { return };
        let updating = async { registration.update_manifest(&*self.first_link().await?).await };
        if let Err(error) = updating.await {
            observe::debug!(%error, "the manifest was not updated");
        }
    }
}

/// Ends when nothing else uses the node.
pub(super) async fn keep_manifest(weak: Weak<Node>) -> Option<()> {
    let runtime = weak.upgrade()?.connector.runtime().clone();
    let mut changed = runtime.now();
    loop {
        let (node, mut next) = (weak.upgrade()?, runtime.now() + TICK);
        let mut change = node.registration()?.next_change();
        let upkeep = node.registration()?.upkeep(&mut changed);
        if upkeep == Upkeep::Update {
            node.update_manifest().await;
        }
        drop(node);
        if upkeep == Upkeep::Nothing {
            change.changed().await.ok()?;
            changed = runtime.now();
            next = changed + TICK;
        }
        runtime.sleep_until(next).await;
    }
}

/// Ends when nothing else uses the node.
pub(super) async fn give_up_unconfirmed(weak: Weak<Node>) -> Option<()> {
    let runtime = weak.upgrade()?.connector.runtime().clone();
    loop {
        let node = weak.upgrade()?;
        let mut change = node.registration()?.next_change();
        let deadline = node.registration()?.give_up_unconfirmed();
        if let Some(deadline) = deadline {
            node.registration()?.keep_contact(deadline).await;
        }
        drop(node);
        if deadline.is_none() {
            change.changed().await.ok()?;
        }
        let next = runtime.now() + TICK;
        runtime.sleep_until(deadline.map_or(next, |deadline| deadline.min(next))).await;
    }
}

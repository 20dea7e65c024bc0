//! What is left to do when a caller is gone: abandoned acquires, and the end of the process.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use leasehold::{AcquireRequest, Backoff, LeaseId, LockKey, Result, Ttl};

use super::{core::Core, sent_ids::ReleaseKind};
use crate::node::Resend;

/// The pauses between tries.
const PAUSES: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_secs(1));

/// The answer to an acquire, on its way from the background thread. If this is dropped, the caller
/// is gone, and the acquire is treated as one that was cancelled before its answer.
pub(crate) struct Undelivered {
    core: Arc<Core>,
    request: Option<AcquireRequest>,
    /// Whether the acquire was a wait in a queue, which leaves nothing even without a release.
    waited: bool,
}

impl Undelivered {
    pub(crate) const fn new(core: Arc<Core>, request: AcquireRequest, waited: bool) -> Self {
        Self { core, request: Some(request), waited }
    }

    pub(crate) fn delivered(mut self) {
        self.request = None;
    }
}

impl Drop for Undelivered {
    fn drop(&mut self) {
        let Some(request) = &self.request else { return };
        self.core.sent_ids.add_undelivered(request.id());
        if self.waited {
            leave(&self.core, request.key().clone(), request.id(), request.ttl());
        }
    }
}

/// Removes an id from the queue, or ends the lease that it was just granted. Returns at once, since
/// it is called from `Drop`: a task does the work.
pub(crate) fn leave(core: &Arc<Core>, key: LockKey, id: LeaseId, ttl: Ttl) {
    // Without an executor nothing is sent. The place in the queue then ends after `ticket_ttl`, and
    // a lease after its ttl.
    if core.runtime.can_spawn() {
        let core = Arc::clone(core);
        core.runtime.clone().spawn(Box::pin(async move { until_left(&core, &key, id, ttl).await }));
    }
}

/// Tries until the server has answered, or until the place in the queue and the lease have ended by
/// themselves.
async fn until_left(core: &Core, key: &LockKey, id: LeaseId, ttl: Ttl) {
    let until = core.runtime.now() + (core.ticket_ttl + ttl.get()).max(core.max_transit);
    let mut pauses = PAUSES.delays(core.runtime.entropy());
    while let Err(error) = core.release(key, id, ReleaseKind::Abandon, Resend::UntilTimeout).await {
        if !error.is_retryable() || core.runtime.now() >= until {
            tracing::debug!(%key, %error, "an id could not be given up; its ttl will end it");
            return;
        }
        core.runtime.sleep(pauses.next().unwrap_or_default()).await;
    }
}

/// Removes this process from each server's list, unless it still holds something there. After a
/// restart, nobody has to wait for it then. `None` if no server lists it.
pub(crate) fn sign_off(core: &Core) -> Option<impl Future<Output = ()> + Send + use<>> {
    let mut nodes = core.nodes.all();
    nodes.retain(|node| node.roll_call().may_be_listed());
    (core.process.sign_off() && !nodes.is_empty()).then_some(async move {
        let beats = nodes.iter().map(|node| async move {
            node.roll_call().beat(&*node.first_link().await?).await
        });
        for error in join_all(beats).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "not signed off: after a restart, the server waits for a moment");
        }
    })
}

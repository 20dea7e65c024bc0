//! Waits for a contended key by polling the quorum.

use std::{
    future::pending,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use super::{POLL_BACKOFF, QuorumBackend, leases::State};
use crate::{
    Contention, ContentionReason, Result, Timestamp,
    backend::{Acquire, AcquireRequest, TryAcquire, poll_with_backoff},
};

impl QuorumBackend {
    /// Tries again and again until the deadline.
    ///
    /// A waiter that was refused only looks at the key until it is free. Each try that asks takes
    /// the votes that are free for a round trip, so a crowd that kept asking would leave nobody a
    /// majority, least of all while a node is down.
    pub(super) async fn wait(
        &self,
        request: &AcquireRequest,
        deadline: Timestamp,
    ) -> Result<Acquire> {
        let was_held = AtomicBool::new(false);
        let try_once = || async {
            let seen =
                if was_held.swap(false, Relaxed) { self.holder(request).await? } else { None };
            let response = match seen {
                Some(held) => TryAcquire::Held(held),
                None => self.attempt(request, Some(deadline)).await?,
            };

            was_held.store(!self.0.sequential, Relaxed);
            Ok(response)
        };

        poll_with_backoff(self, request, deadline, &POLL_BACKOFF, pending::<()>, try_once).await
    }

    /// Who is in the way of the request, if a look at the key shows that.
    async fn holder(&self, request: &AcquireRequest) -> Result<Option<Contention>> {
        if !matches!(self.0.leases.state(&(request.id(), request.key().clone())), State::Open) {
            return Ok(None);
        }

        let summary = match self.0.summary(request.key()).await {
            // The attempt reports the quarantine, as it does for any other request.
            Err(error) if error.quarantine().is_some() => return Ok(None),
            summary => summary?,
        };
        Ok(summary.exclusive.map(|lease| Contention {
            reason: ContentionReason::Lease,
            retry_after: lease.known_remaining(),
            held_for: lease.known_age(),
            holders: vec![lease.holder],
        }))
    }
}

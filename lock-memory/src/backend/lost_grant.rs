//! Notices a grant that a fault or a cancellation keeps from its caller. As on a server, the
//! release of such a lease also ends its minimum hold.

use leasehold::{Effect, Result, backend::AcquireRequest};

use super::{MemoryBackend, Shared};
use crate::waiters::Wakers;

impl MemoryBackend {
    /// Awaits the response to `request`. If that is lost or this future is dropped, any lease of
    /// the request counts as undelivered.
    pub(super) async fn deliver<T>(
        &self,
        request: &AcquireRequest,
        response: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        // An id that its caller has chosen may have a lease from an earlier call.
        let is_lost = request.min_hold().is_some() && request.has_single_use_id();
        let mut grant = PendingGrant { shared: &self.shared, request, is_lost };

        let response = response.await;
        grant.is_lost &= response.as_ref().is_err_and(|error| error.effect() == Effect::Unknown);
        response
    }
}

struct PendingGrant<'a> {
    shared: &'a Shared,
    request: &'a AcquireRequest,
    is_lost: bool,
}

impl Drop for PendingGrant<'_> {
    fn drop(&mut self) {
        let Shared { runtime, keys, .. } = self.shared;
        for key in self.request.keys().iter().filter(|_| self.is_lost) {
            keys.with_existing(runtime.clock(), key, |entry, now| {
                entry.state.mark_undelivered(now, self.request.id());
                ((), Wakers::default())
            });
        }
    }
}

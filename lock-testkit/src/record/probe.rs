//! Notes which waiting acquires are in the queue.

use std::{future::poll_fn, pin::pin};

use leasehold::{Capability, LockBackend, Result};

use super::Recording;
use crate::call::{Request, Response, backend_by_call};

/// Wraps a backend of this process and notes in a [`Recording`] when a waiting
/// acquire is certainly in the queue: when the backend's own future has been polled and waits.
///
/// Put it directly around the backend, inside any wrapper that delays calls: from outside, a
/// request that waits can't be told from one that is still on its way. Don't put it around a
/// backend that enqueues only after a round trip.
#[derive(Clone, Debug)]
pub struct QueueProbe<B> {
    inner: B,
    recording: Recording,
}

impl<B: LockBackend> QueueProbe<B> {
    /// Notes in `recording` who waits at `inner`.
    #[must_use]
    pub const fn new(inner: B, recording: Recording) -> Self {
        Self { inner, recording }
    }

    async fn call(&self, ask: Request) -> Result<Response> {
        let mut unnoted = match &ask {
            Request::Acquire { request, .. } if request.keys().len() == 1 => {
                self.capabilities().has(Capability::Queue).then_some(request.id())
            }
            _ => None,
        };
        let mut answer = pin!(ask.send_to(&self.inner));
        poll_fn(|context| {
            let poll = answer.as_mut().poll(context);
            if poll.is_pending()
                && let Some(id) = unnoted.take()
            {
                self.recording.enqueued(id);
            }
            poll
        })
        .await
    }
}

backend_by_call!(impl<B: LockBackend> LockBackend for QueueProbe<B> as inner);

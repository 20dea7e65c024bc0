//! Notes which waiting acquires are in the queue.

use std::{future::poll_fn, pin::pin};

use leasehold::{Capability, LockBackend, Result};

use super::Recording;
use crate::call::{Request, Response, backend_by_call};

/// A wrapper for an in-process backend that records when a waiting acquire joins the queue.
///
/// An acquire counts as queued once the backend's future has returned `Pending`.
/// [`Recorder::in_process`](super::Recorder::in_process) adds this wrapper for you.
///
/// Put it directly around the backend, inside any wrapper that delays calls, since a delayed
/// request would be mistaken for a queued one. Don't use it with a backend that needs a round trip
/// to enqueue.
#[derive(Clone, Debug)]
pub struct QueueProbe<B> {
    inner: B,
    recording: Recording,
}

impl<B: LockBackend> QueueProbe<B> {
    /// Wraps `inner`, and records its waiters in `recording`.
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

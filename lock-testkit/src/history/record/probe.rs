//! Notes which waiting acquires are in the queue.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll};

use leasehold::{Capability, LockBackend, Result};

use super::Recording;
use crate::{
    call::{Request, Response, backend_by_call},
    yields::{Polled, YieldDetector},
};

/// A wrapper for an in-process backend that records when a waiting acquire joins the queue.
///
/// An acquire counts as queued once the backend's future is pending, other than for a yield.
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
        let detector = Arc::<YieldDetector>::default();

        poll_fn(|context| {
            let Some(id) = unnoted else { return answer.as_mut().poll(context) };
            match detector.poll(answer.as_mut(), context) {
                Polled::Ready(response) => return Poll::Ready(response),
                Polled::Yielded => context.waker().wake_by_ref(),
                Polled::Waiting => {
                    self.recording.enqueued(id);
                    unnoted = None;
                }
            }
            Poll::Pending
        })
        .await
    }
}

backend_by_call!(impl<B: LockBackend> LockBackend for QueueProbe<B> as inner);

//! Sends a request to several nodes concurrently, and collects their responses.

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use futures::future::BoxFuture;

use super::MAX_NODE_TIMEOUT;
use crate::{Result, Runtime, Timestamp, time::timeout_at};

/// A node's index, and a call to that node.
pub(super) type NodeCall<T> = (usize, BoxFuture<'static, Result<T>>);

/// Concurrent calls to several nodes.
pub(super) struct FanOut<T> {
    calls: Vec<NodeCall<T>>,
    /// The nodes have at least until then to respond, because the caller has polled late.
    end_of_extra_time: Option<Timestamp>,
}

impl<T: Send + 'static> FanOut<T> {
    pub(super) fn new(calls: impl IntoIterator<Item = NodeCall<T>>) -> Self {
        Self { calls: calls.into_iter().collect(), end_of_extra_time: None }
    }

    /// Waits for responses, and returns all that have arrived in node order. The result is empty at
    /// the deadline, or once every node has responded.
    ///
    /// The first call sends all the requests, even if one completes immediately.
    pub(super) async fn responses(
        &mut self,
        runtime: &Runtime,
        deadline: Timestamp,
    ) -> Vec<(usize, Result<T>)> {
        timeout_at(runtime.clock(), deadline, self.next_responses()).await.unwrap_or_default()
    }

    /// As [`responses`](Self::responses), but a caller that polls late gives the nodes extra time.
    pub(super) async fn responses_with_extra_time(
        &mut self,
        runtime: &Runtime,
        deadline: Timestamp,
    ) -> Vec<(usize, Result<T>)> {
        let deadline = self.end_of_extra_time.map_or(deadline, |end| end.max(deadline));
        let timeout = deadline.since(runtime.now());

        let (responses, end) = {
            let mut waiting =
                pin!(runtime.response_timeout(timeout, MAX_NODE_TIMEOUT, self.next_responses()));
            (waiting.as_mut().await, waiting.end_of_extra_time())
        };
        self.end_of_extra_time = self.end_of_extra_time.max(end);
        responses.unwrap_or_default()
    }

    /// As [`responses`](Self::responses), without a deadline.
    pub(super) async fn next_responses(&mut self) -> Vec<(usize, Result<T>)> {
        poll_fn(|context| {
            let mut responses = Vec::new();
            self.calls.retain_mut(|(node, call)| match call.as_mut().poll(context) {
                Poll::Ready(response) => {
                    responses.push((*node, response));
                    false
                }
                Poll::Pending => true,
            });
            if responses.is_empty() && !self.calls.is_empty() {
                return Poll::Pending;
            }
            Poll::Ready(responses)
        })
        .await
    }

    /// The nodes that have not responded yet.
    pub(super) fn pending(&self) -> impl Iterator<Item = usize> {
        self.calls.iter().map(|(node, _)| *node)
    }

    /// Returns the calls that are still in flight.
    pub(super) fn rest(self) -> Vec<NodeCall<T>> {
        self.calls
    }

    /// Continues the remaining calls in the background for at most `within`. Without an executor
    /// they are dropped, although those already sent may still take effect.
    pub(super) fn in_background(mut self, runtime: &Runtime, within: Duration) {
        if self.calls.is_empty() || !runtime.can_spawn() {
            return;
        }

        let background = runtime.clone();
        let deadline = runtime.now() + within;
        runtime.spawn(Box::pin(async move {
            while !self.responses(&background, deadline).await.is_empty() {}
        }));
    }
}

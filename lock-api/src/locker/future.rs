//! Implements `Future` for `LockRequest`, so that it can be spawned, joined and instrumented
//! directly. The first poll sends the request.

use std::{
    any::Any,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use futures::{
    FutureExt as _,
    future::{Either, ready},
};

use super::{Guard, LockRequest};
use crate::{Result, runtime::Exclusive};

/// The future of the response, once the request was polled. Its type depends on what the request
/// locks.
#[derive(Debug, Default)]
pub(super) struct Sent(Option<Box<dyn Any + Send + Sync>>);

impl Sent {
    pub(super) const fn not_yet() -> Self {
        Self(None)
    }
}

impl<T: Clone> LockRequest<T> {
    /// Polls the future that `send` makes. Requests of one type always pass the same `send`.
    pub(crate) fn poll_response<F: Future + Unpin + Send + 'static>(
        &mut self,
        context: &mut Context<'_>,
        send: fn(Self) -> F,
    ) -> Poll<F::Output> {
        loop {
            let sent = self.sent.0.as_mut();
            if let Some(future) = sent.and_then(|sent| sent.downcast_mut::<Exclusive<F>>()) {
                return future.get_mut().poll_unpin(context);
            }
            self.sent.0 = Some(Box::new(Exclusive::new(send(self.clone()))));
        }
    }
}

impl Future for LockRequest {
    type Output = Result<Guard>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let send = |request: Self| match request.acquisition() {
            Ok(acquisition) => Either::Left(acquisition),
            Err(error) => Either::Right(ready(Err(error))),
        };
        self.get_mut().poll_response(context, send)
    }
}

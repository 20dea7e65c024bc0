//! A request is a future itself, so that it can be spawned, joined and traced as it is: its first
//! poll sends it.

use std::{
    any::Any,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use futures::future::BoxFuture;

use super::{Guard, LockRequest};
use crate::{Result, runtime::Exclusive};

/// The future of the answer, once the request was polled. Its type depends on what the request
/// locks.
#[derive(Debug, Default)]
pub(super) struct Sent(Option<Box<dyn Any + Send + Sync>>);

type Answer<A> = Exclusive<BoxFuture<'static, A>>;

impl Sent {
    pub(super) const fn not_yet() -> Self {
        Self(None)
    }
}

impl<B: ?Sized, T: Clone> LockRequest<B, T> {
    /// Polls the future that `send` makes. Requests of one type always pass the same `send`.
    pub(crate) fn poll_answer<A: 'static>(
        &mut self,
        context: &mut Context<'_>,
        send: fn(Self) -> BoxFuture<'static, A>,
    ) -> Poll<A> {
        loop {
            let sent = self.sent.0.as_mut();
            if let Some(answer) = sent.and_then(|sent| sent.downcast_mut::<Answer<A>>()) {
                return answer.get_mut().as_mut().poll(context);
            }
            self.sent.0 = Some(Box::new(Exclusive::new(send(self.clone()))));
        }
    }
}

impl<B: ?Sized> Future for LockRequest<B> {
    type Output = Result<Guard<B>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.get_mut()
            .poll_answer(context, |request| request.retype().acquire_boxed())
            .map_ok(Guard::retype)
    }
}

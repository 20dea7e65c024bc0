//! The future of a call to the lock server.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{FutureExt as _, channel::oneshot::Receiver};

use super::message::Reply;
use crate::harness::sim::world::World;

/// Resolves to the reply, or to `None` if the connection broke.
///
/// Dropping it does not recall the request. If the call is waiting for a key, the server is
/// notified and removes it from the queue.
pub(in crate::harness::sim) struct Call {
    pub(in crate::harness::sim) world: Arc<World>,
    pub(in crate::harness::sim) number: u64,
    pub(in crate::harness::sim) client: u32,
    /// The client's life when it sent the request.
    pub(in crate::harness::sim) life: u32,
    /// Whether the call waits in the queue of a key.
    pub(in crate::harness::sim) waits: bool,
    pub(in crate::harness::sim) reply: Receiver<Option<Reply>>,
    pub(in crate::harness::sim) done: bool,
}

impl Future for Call {
    type Output = Option<Reply>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Reply>> {
        match self.reply.poll_unpin(context) {
            Poll::Ready(Ok(reply)) => {
                self.done = true;
                Poll::Ready(reply)
            }
            // A closed channel means that the client has crashed, so no reply will come.
            Poll::Ready(Err(_)) | Poll::Pending => Poll::Pending,
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.done {
            self.world.cancel_call(self.number, self.client, self.life, self.waits);
        }
    }
}

//! The future of a call to the lock server.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{FutureExt as _, channel::oneshot::Receiver};

use super::{message::Reply, world::World};

/// Resolves to the reply, or to `None` if the connection broke.
///
/// Dropping it does not recall the request. If the call is waiting for a key, the server is
/// notified and removes it from the queue.
pub(super) struct Call {
    pub(super) world: Arc<World>,
    pub(super) number: u64,
    pub(super) client: u32,
    /// The client's life when it sent the request.
    pub(super) life: u32,
    /// Whether the call waits in the queue of a key.
    pub(super) waits: bool,
    pub(super) reply: Receiver<Option<Reply>>,
    pub(super) done: bool,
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

//! The wait for a reply.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{FutureExt as _, channel::oneshot::Receiver};

use super::{message::Reply, world::World};

/// A request that was sent, and the wait for its reply, which is `None` if the connection broke.
/// Dropping the call does not take the request back. But if the call waits for a key, the drop
/// notifies the server, which removes the call from the queue.
pub(super) struct Call {
    pub(super) world: Arc<World>,
    pub(super) number: u64,
    pub(super) client: u32,
    /// How often the client had crashed when it sent the request.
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
            // The client has crashed, so that no reply will come.
            Poll::Ready(Err(_)) | Poll::Pending => Poll::Pending,
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.done {
            self.world.hang_up(self.number, self.client, self.life, self.waits);
        }
    }
}

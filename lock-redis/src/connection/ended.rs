//! Signals that a connection is obsolete, and must be replaced.
//!
//! It has [`Ended`] if its socket is [`Closed`], or if its server has [`Moved`]. Each signal is the
//! receiver of a `watch` channel, and can be tested or awaited.

use std::pin::pin;

use futures::future::select;
use redis::{
    ConnectionAddr, Msg, PushInfo,
    aio::{AsyncPushSender, SendError},
};
use tokio::sync::mpsc;

use crate::watch;

/// Signals that a connection is obsolete: the server has closed it, its executor is gone, or
/// another server has taken over.
#[derive(Clone, Debug)]
pub(crate) struct Ended {
    closed: Closed,
    moved: Moved,
}

impl Ended {
    pub(super) const fn new(closed: Closed, moved: Moved) -> Self {
        Self { closed, moved }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.closed.is_closed() || self.moved.has_moved()
    }

    pub(crate) async fn wait(self) {
        select(pin!(self.closed.wait()), pin!(self.moved.wait())).await;
    }
}

/// Signals that a server's address has changed, or was dropped because the server is no longer
/// used.
#[derive(Clone, Debug)]
pub(crate) struct Moved(pub(super) watch::Receiver<ConnectionAddr>);

impl Moved {
    fn has_moved(&self) -> bool {
        // This fails if the address was dropped.
        self.0.has_changed().unwrap_or(true)
    }

    pub(crate) async fn wait(mut self) {
        let _changed_or_dropped = self.0.changed().await;
    }
}

/// Signals that the server has closed a connection, or that the connection's task has ended.
///
/// The `redis` crate has no such signal, but it drops a connection's handler for push messages at
/// that moment. So the handler owns the sender of this channel, on which nothing is ever sent.
#[derive(Clone, Debug)]
pub(super) struct Closed(watch::Receiver<()>);

impl Closed {
    /// Returns the signal and the push handler, which forwards pub/sub messages to `messages`.
    pub(super) fn new(
        messages: Option<mpsc::UnboundedSender<Msg>>,
    ) -> (Self, impl AsyncPushSender) {
        let (sender, receiver) = watch::channel(());
        let handler = move |push: PushInfo| {
            let _owned_by_the_handler = &sender;
            if let Some(messages) = &messages
                && let Some(message) = Msg::from_push_info(push)
            {
                drop(messages.send(message));
            }
            Ok::<_, SendError>(())
        };
        (Self(receiver), handler)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.has_changed().is_err()
    }

    pub(super) async fn wait(mut self) {
        let _sender_dropped = self.0.changed().await;
    }
}

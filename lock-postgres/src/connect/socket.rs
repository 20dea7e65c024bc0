//! [`Socket`], the half of a driver's connection that does its reading and writing.
//!
//! tokio-postgres splits a connection into a `Client`, which only queues statements, and a
//! `Connection`, which is usually spawned as a task. A [`Link`](super::Link) instead polls the
//! latter through this type whenever it waits for something, so dropping it closes the socket.

use std::{mem, pin::pin};

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use leasehold::Result;
use tokio_postgres::{AsyncMessage, Error as DriverError};

use crate::error::{from_driver, is_about_standby, not_replicated};

/// How many notifications are kept during a statement. Any user can send them, with 8 kB each.
const MAX_NOTIFICATIONS: usize = 1_024;

/// The server's notices and notifications. Polling this stream also sends the queued statements,
/// and passes their responses to the client.
type Messages = BoxStream<'static, Result<AsyncMessage, DriverError>>;

pub(super) struct Socket {
    messages: Messages,
    notifications: Notifications,
}

/// The notifications that have arrived during statements.
#[derive(Default)]
pub(super) struct Notifications {
    pub(super) messages: Vec<String>,
    /// Whether some were dropped, because there were too many.
    pub(super) has_overflowed: bool,
}

impl Notifications {
    fn push(&mut self, message: &str) {
        if self.messages.len() < MAX_NOTIFICATIONS {
            self.messages.push(message.to_owned());
        } else {
            self.has_overflowed = true;
        }
    }
}

impl Socket {
    pub(super) fn new(messages: Messages) -> Self {
        Self { messages, notifications: Notifications::default() }
    }

    /// Waits for the response to a statement, and reads and writes the socket meanwhile.
    ///
    /// A commit that no synchronous standby has confirmed is an error, although the server only
    /// warns of it.
    pub(super) async fn drive<T>(
        &mut self,
        statement: impl Future<Output = Result<T, DriverError>> + Send,
    ) -> Result<T> {
        let mut statement = pin!(statement);
        let mut unconfirmed_commit = None;

        let socket_error = loop {
            let message = tokio::select! {
                biased;
                // The socket comes first, so that a response that was buffered during a pause of
                // this thread is read before anything times out.
                message = self.messages.next() => message,
                result = &mut statement => return outcome(result, unconfirmed_commit),
            };
            match message {
                Some(Ok(AsyncMessage::Notice(notice))) if is_about_standby(&notice) => {
                    unconfirmed_commit = Some(not_replicated(&notice));
                }
                Some(Ok(AsyncMessage::Notification(notification))) => {
                    self.notifications.push(notification.payload());
                }
                Some(Ok(_other)) => {}
                Some(Err(error)) => break Some(error),
                None => break None,
            }
        };

        // The connection has ended. Dropping it makes the statement fail, unless that has its
        // response already.
        self.messages = stream::empty().boxed();
        let result = match (statement.await, socket_error) {
            // The socket's error says more than "connection closed".
            (Err(error), Some(socket_error)) if error.is_closed() => Err(socket_error),
            (result, _) => result,
        };
        outcome(result, unconfirmed_commit)
    }

    /// Removes the notifications that have arrived during [`drive`](Self::drive).
    pub(super) fn take_notifications(&mut self) -> Notifications {
        mem::take(&mut self.notifications)
    }

    /// Waits for a new notification. `None` when the connection has ended.
    pub(super) async fn next_notification(&mut self) -> Option<String> {
        while let Some(Ok(message)) = self.messages.next().await {
            if let AsyncMessage::Notification(notification) = message {
                return Some(notification.payload().to_owned());
            }
        }
        None
    }

    /// Discards all messages until the connection ends.
    pub(super) async fn until_closed(&mut self) {
        while let Some(Ok(_message)) = self.messages.next().await {}
    }

    /// Does the reading and writing that is possible without waiting.
    pub(super) fn poll_once(&mut self) {
        let _message = self.messages.next().now_or_never();
    }
}

/// The statement's result, unless the server has warned of an unconfirmed commit.
fn outcome<T>(
    result: Result<T, DriverError>,
    unconfirmed_commit: Option<leasehold::Error>,
) -> Result<T> {
    match unconfirmed_commit {
        Some(error) => Err(error),
        None => result.map_err(from_driver),
    }
}

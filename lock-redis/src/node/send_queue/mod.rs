//! The send queue, which carries a connection's operations to the server and their responses back.
//!
//! A caller adds its [`operation`] and awaits the response, without holding any lock. One task, the
//! [`sender`], takes operations from the [`backlog`], sends them individually or as a [`group`],
//! and records the responses in order before their [`delivery`]. A blocked or cancelled caller
//! therefore delays no other.

mod backlog;
mod delivery;
mod group;
mod operation;
mod sender;

use std::sync::Arc;

use futures::{channel::oneshot, future::BoxFuture};
use leasehold::{__internal::timeout, Effect, Error, ErrorKind, Result, Runtime};
use redis::Value;

pub(crate) use backlog::Priority;
pub(crate) use operation::{AcquireResponse, Acquiring, Released};

use self::{
    backlog::Backlog,
    delivery::Outbox,
    operation::{Operation, Script},
    sender::Sender,
};
use super::{settings::ServerSettings, state::ServerState};
use crate::{
    args::{ReleaseArgs, ReleaseKind},
    config::ScriptPath,
    connection::{Connection, Dialer},
    scripts::Op,
};

/// The callers' handle to the queue. The sender ends once this is dropped and all operations have
/// completed.
#[derive(Debug)]
pub(crate) struct SendQueue {
    backlog: Arc<Backlog>,
    connection: Connection,
    script_path: ScriptPath,
    real_time: Runtime,
}

impl SendQueue {
    pub(super) fn start(
        connection: &Connection,
        server: &Arc<ServerState>,
        settings: &ServerSettings,
        script_path: ScriptPath,
        dialer: &Dialer,
    ) -> Self {
        let backlog = Arc::new(Backlog::new(dialer.response_timeout.get(), script_path));
        let sender = Sender {
            backlog: Arc::clone(&backlog),
            connection: connection.clone(),
            server: Arc::clone(server),
            allows_bulk: settings.allows_bulk,
            outbox: Outbox::default(),
        };
        connection.host(Box::pin(sender.run()));

        let real_time = dialer.real_time.clone();
        Self { backlog, connection: connection.clone(), script_path, real_time }
    }

    /// Adds an acquire. It is not sent if its caller is gone by then. It fails with
    /// [`RetryCause::Outdated`](crate::error::RetryCause::Outdated) if the server is in another
    /// epoch.
    pub(crate) fn acquire(
        &self,
        acquiring: Acquiring,
        priority: Priority,
    ) -> impl Future<Output = Result<AcquireResponse>> {
        let grouped = acquiring.fits_group();
        self.add(priority, grouped, |caller| Operation::Acquire(acquiring, caller))
    }

    /// Adds a release, which is sent even if its caller is gone.
    pub(crate) fn release(&self, args: ReleaseArgs) -> impl Future<Output = Result<Released>> {
        let grouped = args.kind == ReleaseKind::Plain;
        self.add(Priority::Holder, grouped, |caller| Operation::Release(args, caller))
    }

    /// Adds any other script. It is not sent if its caller is gone by then.
    pub(crate) fn script(
        &self,
        op: Op,
        keys: &[String],
        args: &[&[u8]],
    ) -> BoxFuture<'_, Result<Value>> {
        let args = args.iter().map(|arg| arg.to_vec()).collect();
        let script = Script { op, keys: keys.to_vec(), args };
        let priority = if op == Op::Extend { Priority::Renewal } else { Priority::Holder };
        let grouped = false;
        Box::pin(self.add(priority, grouped, |caller| Operation::Script(script, caller)))
    }

    fn add<T, F: FnOnce(oneshot::Sender<Result<T>>) -> Operation>(
        &self,
        priority: Priority,
        grouped: bool,
        operation: F,
    ) -> impl Future<Output = Result<T>> + use<'_, T, F> {
        let (caller, mut response) = oneshot::channel();
        let grouped = grouped && self.script_path != ScriptPath::General;
        self.backlog.add(priority, operation(caller), grouped);

        async move {
            if self.connection.runtime().is_background() {
                return response.await.unwrap_or_else(|_ended| Err(no_response()));
            }
            Box::pin(self.watch_sender(&mut response)).await
        }
    }

    /// Awaits a response from a sender on the application's executor, which may be blocked. A
    /// running sender makes progress once per `response_timeout`, so the connection is abandoned
    /// after two without any.
    async fn watch_sender<T>(&self, response: &mut oneshot::Receiver<Result<T>>) -> Result<T> {
        // The sender's signs of life one timeout ago, and two timeouts ago.
        let mut last = None;
        let mut before_last = None;
        loop {
            let signs_of_life = Some(self.connection.commands().detector().signs_of_life());
            if last == signs_of_life && before_last == signs_of_life {
                self.connection.abandon();
                return Err(no_response());
            }
            before_last = last;
            last = signs_of_life;

            if let Some(response) =
                timeout(self.real_time.clock(), self.backlog.timeout, &mut *response).await
            {
                return response.unwrap_or_else(|_ended| Err(no_response()));
            }
        }
    }
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        self.backlog.close();
    }
}

fn no_response() -> Error {
    let message = "the connection ended before the answer";
    Error::new(ErrorKind::Unavailable, Effect::Unknown, message)
}

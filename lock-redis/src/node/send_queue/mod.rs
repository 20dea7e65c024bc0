//! The operations on a connection, from their callers to the server and back.
//!
//! A caller adds its [`operation`] and awaits the response, and holds nothing meanwhile. One task,
//! the [`sender`], takes what the [`backlog`] lets through, sends it alone or in a [`group`], and
//! records the responses in their order before their [`delivery`]. So a caller that is blocked or
//! gone holds up nobody.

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
pub(crate) use operation::{AcquireResult, Acquiring, Released};

use self::{
    backlog::Backlog,
    delivery::Outbox,
    operation::{Operation, Script},
    sender::Sender,
};
use super::{settings::Settings, state::ServerState};
use crate::{
    args::{ReleaseArgs, ReleaseKind},
    config::ScriptPath,
    connection::{Connection, Dialer},
    scripts::Op,
};

/// Where callers add their operations. Its task ends when this is dropped and all have completed.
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
        settings: &Settings,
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
        class: Priority,
    ) -> impl Future<Output = Result<AcquireResult>> {
        let grouped = acquiring.fits_group();
        self.add(class, grouped, |caller| Operation::Acquire(acquiring, caller))
    }

    /// Adds a release, which is sent in any case.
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
        let class = if op == Op::Extend { Priority::Renewal } else { Priority::Holder };
        Box::pin(self.add(class, false, |caller| Operation::Script(script, caller)))
    }

    fn add<T, F: FnOnce(oneshot::Sender<Result<T>>) -> Operation>(
        &self,
        class: Priority,
        grouped: bool,
        operation: F,
    ) -> impl Future<Output = Result<T>> + use<'_, T, F> {
        let (caller, mut answer) = oneshot::channel();
        let grouped = grouped && self.script_path != ScriptPath::General;
        self.backlog.add(class, operation(caller), grouped);

        async move {
            if self.connection.runtime().is_background() {
                return answer.await.unwrap_or_else(|_ended| Err(silent()));
            }
            Box::pin(self.watch_sender(&mut answer)).await
        }
    }

    /// Awaits a response from a sender that runs on an executor of the program, which may stand
    /// still. A running sender shows a sign of life in each `response_timeout`, so the connection
    /// is abandoned after two without one.
    async fn watch_sender<T>(&self, answer: &mut oneshot::Receiver<Result<T>>) -> Result<T> {
        let mut seen = [None; 2];
        loop {
            let answered = Some(self.connection.commands().detector().signs_of_life());
            if seen == [answered; 2] {
                self.connection.abandon();
                return Err(silent());
            }
            seen = [seen[1], answered];

            if let Some(answer) =
                timeout(self.real_time.clock(), self.backlog.timeout, &mut *answer).await
            {
                return answer.unwrap_or_else(|_ended| Err(silent()));
            }
        }
    }
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        self.backlog.close();
    }
}

fn silent() -> Error {
    let message = "the connection ended before the answer";
    Error::new(ErrorKind::Unavailable, Effect::Unknown, message)
}

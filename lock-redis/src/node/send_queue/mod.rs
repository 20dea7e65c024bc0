//! The send queue, which carries a connection's operations to the server and their responses back.
//!
//! 1. A caller adds its [`operation`] to the [`backlog`], and awaits the response without holding
//!    any lock. A blocked or cancelled caller therefore delays no other.
//! 2. One task, the [`sender`], takes operations from the backlog. Each [`script_call`] carries
//!    either one of them, or a [`group`] of acquires and releases.
//! 3. The sender records the responses in order, and [`delivery`] passes them to the callers.

mod backlog;
mod delivery;
mod group;
mod operation;
mod script_call;
mod sender;
mod window;

use std::sync::Arc;

use futures::{channel::oneshot, future::BoxFuture};
use leasehold::{__internal::timeout, Effect, Error, ErrorKind, Result, Runtime};
use redis::Value;

pub(crate) use backlog::Priority;
pub(crate) use operation::{AcquireResponse, Acquiring, Released};

use self::{
    backlog::{Backlog, Packing},
    delivery::Outbox,
    operation::{Operation, Script},
    sender::Sender,
};
use super::{admission::Admitted, state::ServerState};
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
    /// A runtime with the real clock, even if the backend runs on a virtual one.
    real_time: Runtime,
}

impl SendQueue {
    /// Creates the queue, and starts its sender in the task of the connection's socket.
    pub(super) fn start(
        admitted: &Admitted,
        server: &Arc<ServerState>,
        script_path: ScriptPath,
        dialer: &Dialer,
    ) -> Self {
        let connection = &admitted.connection;
        let backlog = Arc::new(Backlog::new(dialer.response_timeout.get(), script_path));
        let sender = Sender {
            backlog: Arc::clone(&backlog),
            connection: connection.clone(),
            server: Arc::clone(server),
            allows_bulk: admitted.allows_bulk,
            outbox: Outbox::default(),
        };
        connection.run_in_socket_task(Box::pin(sender.run()));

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
        let packing = if acquiring.fits_group() { Packing::Grouped } else { Packing::Alone };
        self.add(priority, packing, |caller| Operation::Acquire(acquiring, caller))
    }

    /// Adds a release, which is sent even if its caller is gone.
    pub(crate) fn release(&self, args: ReleaseArgs) -> impl Future<Output = Result<Released>> {
        let packing =
            if args.kind == ReleaseKind::Plain { Packing::Grouped } else { Packing::Alone };
        self.add(Priority::Holder, packing, |caller| Operation::Release(args, caller))
    }

    /// Adds any other operation, such as a renewal. It is not sent if its caller is gone by then.
    pub(crate) fn script(
        &self,
        op: Op,
        keys: &[String],
        args: &[&[u8]],
    ) -> BoxFuture<'_, Result<Value>> {
        let args = args.iter().map(|arg| arg.to_vec()).collect();
        let script = Script { op, keys: keys.to_vec(), args };
        let priority = if op == Op::Extend { Priority::Renewal } else { Priority::Holder };
        Box::pin(self.add(priority, Packing::Alone, |caller| Operation::Script(script, caller)))
    }

    /// Queues an operation at once, and returns the future of its response. `make_operation`
    /// receives the channel for that response.
    fn add<T, F: FnOnce(oneshot::Sender<Result<T>>) -> Operation>(
        &self,
        priority: Priority,
        packing: Packing,
        make_operation: F,
    ) -> impl Future<Output = Result<T>> + use<'_, T, F> {
        let (caller, mut response) = oneshot::channel();
        let may_use_groups = self.script_path != ScriptPath::General;
        let packing = if may_use_groups { packing } else { Packing::Alone };
        self.backlog.add(priority, make_operation(caller), packing);

        async move {
            // Nothing blocks the backend's own thread, so a sender there needs no supervision.
            if self.connection.runtime().is_background() {
                return response.await.unwrap_or_else(|_ended| Err(no_response()));
            }
            Box::pin(self.await_unless_blocked(&mut response)).await
        }
    }

    /// Awaits a response from a sender on the application's executor, which may be blocked. While
    /// that executor runs, a counter of the failure detector grows at least once per
    /// `response_timeout`. The connection is abandoned if it stands still for two timeouts.
    async fn await_unless_blocked<T>(
        &self,
        response: &mut oneshot::Receiver<Result<T>>,
    ) -> Result<T> {
        let mut one_timeout_ago = None;
        let mut two_timeouts_ago = None;
        loop {
            let counter = Some(self.connection.commands().detector().signs_of_life());
            if counter == one_timeout_ago && counter == two_timeouts_ago {
                self.connection.abandon();
                return Err(no_response());
            }
            two_timeouts_ago = one_timeout_ago;
            one_timeout_ago = counter;

            let clock = self.real_time.clock();
            if let Some(response) = timeout(clock, self.backlog.timeout, &mut *response).await {
                return response.unwrap_or_else(|_ended| Err(no_response()));
            }
        }
    }
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        self.backlog.begin_draining();
    }
}

fn no_response() -> Error {
    let message = "the connection ended before the answer";
    Error::new(ErrorKind::Unavailable, Effect::Unknown, message)
}

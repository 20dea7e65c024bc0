//! An open socket, and the task that reads and writes it.
//!
//! The task consists of three [subtasks](super::subtasks):
//!
//! - One does the I/O of the `redis` crate.
//! - One runs *hosted* futures. In practice that is the sender of the send queue, whose commands
//!   and responses then need no task switch.
//! - One stops the I/O once the failure detector has found the connection dead.
//!
//! Only the second ever completes, so the task ends when all clones of the [`Socket`] are dropped
//! and the hosted futures have finished.

use std::{future::pending, pin::pin};

use futures::future::{AbortHandle, Abortable, BoxFuture, abortable};
use leasehold::Runtime;
use tokio::sync::mpsc;

use super::{
    commands::Commands,
    ended::{Closed, Ended, Moved},
    subtasks::run_until_one_completes,
};

type Job = BoxFuture<'static, ()>;

/// A shared socket. Dropping the last clone closes it, even if responses are outstanding.
#[derive(Clone)]
pub(crate) struct Socket {
    pub(crate) commands: Commands,
    pub(super) closed: Closed,
    hosted: mpsc::UnboundedSender<Job>,
}

impl Socket {
    /// Spawns the socket's task. `driver` does the I/O for `commands` until `found_dead` completes.
    /// All commands then fail immediately, as if the server had closed the socket.
    pub(super) fn new(
        commands: Commands,
        closed: Closed,
        driver: Job,
        found_dead: Job,
        runtime: &Runtime,
    ) -> Self {
        let (hosted, receiver) = mpsc::unbounded_channel();
        let (driver, stop_driver) = abortable(driver);

        let io = run_io(driver);
        let hosting = run_hosted(receiver);
        let watchdog = stop_when_dead(found_dead, stop_driver);
        runtime.spawn(Box::pin(async {
            // The I/O is polled first, so that a buffered response does not time out after a pause
            // of this thread.
            run_until_one_completes([pin!(io), pin!(hosting), pin!(watchdog)]).await;
        }));
        Self { commands, closed, hosted }
    }

    /// Returns a signal that this socket has closed, or that its server has `moved`.
    pub(crate) fn ended(&self, moved: Moved) -> Ended {
        Ended::new(self.closed.clone(), moved)
    }

    /// Runs `job` in the socket's task, after any earlier one has finished. Its commands and
    /// responses then bypass the scheduler, which might wake another thread. The job is dropped if
    /// the task's executor has shut down.
    pub(crate) fn host(&self, job: Job) {
        drop(self.hosted.send(job));
    }
}

/// Never completes, since a hosted future must keep running after the socket has closed.
async fn run_io(driver: Abortable<Job>) {
    let _ended_or_stopped = driver.await;
    pending::<()>().await;
}

async fn run_hosted(mut jobs: mpsc::UnboundedReceiver<Job>) {
    while let Some(job) = jobs.recv().await {
        job.await;
    }
}

/// Never completes, like [`run_io`].
async fn stop_when_dead(found_dead: Job, stop_driver: AbortHandle) {
    found_dead.await;
    stop_driver.abort();
    pending::<()>().await;
}

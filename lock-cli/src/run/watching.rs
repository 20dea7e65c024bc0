//! Watches a command under a lease: waits for its end, or stops it before the lease ends.

use std::{io, process::ExitStatus, time::Duration};

use leasehold::{Guard, Loss, Runtime};

use super::system::{Job, Signals};

/// How often to check processes that are not our children, since their end can't be waited for.
pub(super) const LOOK: Duration = Duration::from_millis(20);

/// How a command ended.
#[derive(Debug)]
pub(super) enum End {
    /// By itself, or by a signal that was passed on.
    Itself {
        status: ExitStatus,
        /// The processes of the command that still run.
        left: Vec<String>,
    },
    /// It was stopped, because the lease was about to end or had ended.
    Stopped {
        /// How the lease was lost. `None` if it was still valid.
        loss: Option<Loss>,
    },
}

/// A command and its lease.
pub(super) struct Watched<'a> {
    job: Job,
    guard: &'a Guard,
    signals: &'a mut Signals,
    /// The time from TERM to KILL.
    kill_after: Duration,
    runtime: &'a Runtime,
    /// Whether a signal has asked the command to end.
    asked: bool,
}

impl<'a> Watched<'a> {
    pub(super) const fn new(
        job: Job,
        guard: &'a Guard,
        signals: &'a mut Signals,
        kill_after: Duration,
        runtime: &'a Runtime,
    ) -> Self {
        Self { job, guard, signals, kill_after, runtime, asked: false }
    }

    /// Waits until the command ends, and stops it if its lease is about to end. Also returns whether a signal had asked the command to end.
    pub(super) async fn until_end(mut self) -> io::Result<(End, bool)> {
        let (lost, expiring) = (self.guard.lost(), self.guard.expiring());
        let end = tokio::select! {
            biased;
            status = self.ended() => {
                // Other processes of the command may have got the same signal, and need a moment to end.
                let grace = if self.asked { self.kill_after } else { Duration::ZERO };
                let grace = self.runtime.sleep(grace);
                tokio::select! { biased; () = self.group_ended() => {}, () = grace => {} }
                End::Itself { status: status?, left: self.job.still_running() }
            }
            _loss = lost => self.stop().await?,
            () = expiring => self.stop().await?,
        };
        Ok((end, self.asked))
    }

    /// Stops all processes of the command: with TERM, and with KILL when `kill_after` has passed or the lease is over.
    async fn stop(&mut self) -> io::Result<End> {
        if self.guard.loss() != Some(Loss::Expired) {
            self.job.stop();
            let (time_is_up, ran_out) = (self.runtime.sleep(self.kill_after), ran_out(self.guard));
            let all_ended = async {
                self.ended().await?;
                self.group_ended().await;
                Ok(())
            };
            tokio::select! {
                biased;
                () = ran_out => {}
                () = time_is_up => {}
                ended = all_ended => return ended.map(|()| End::Stopped { loss: self.guard.loss() }),
            }
        }
        self.job.kill();
        self.job.ended().await?;
        Ok(End::Stopped { loss: self.guard.loss() })
    }

    /// Waits for the end of the first process. Until then, signals are passed on to the command.
    async fn ended(&mut self) -> io::Result<ExitStatus> {
        loop {
            tokio::select! {
                biased;
                status = self.job.ended() => return status,
                signal = self.signals.for_command() => {
                    self.asked |= self.job.pass_on(signal);
                }
            }
        }
    }

    /// Waits for the end of the other processes.
    async fn group_ended(&self) {
        while !self.job.still_running().is_empty() {
            self.runtime.sleep(LOOK).await;
        }
    }
}

/// Returns when the lease has expired, because the server may then grant the key to another. After a revocation it does not return: the key
/// may be granted already, and the command still gets its time to end.
async fn ran_out(guard: &Guard) {
    if guard.lost().await != Loss::Expired {
        std::future::pending::<()>().await;
    }
}

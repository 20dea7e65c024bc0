//! Watches a command under a lease: waits for its end, or stops it before the lease ends.

use std::{io, process::ExitStatus, time::Duration};

use leasehold::{Guard, Loss, Runtime, Timestamp};

use super::{
    system::{ProcessTree, Received, Signals},
    terms::Terms,
};
use crate::status::{self, say_aside};

/// How soon to check processes again whose end can't be waited for.
pub(super) const LOOK: Duration = Duration::from_millis(20);

/// After this time the processes that are still waited for are named, and checked less often.
const LONG: Duration = Duration::from_secs(1);

/// A command that outlives a HUP by this time has reloaded, and was not cut off.
const RELOAD: Duration = Duration::from_secs(5);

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
        /// Whether it is certain that no process of the command is left.
        wholly: bool,
    },
}

/// A command and its lease.
pub(super) struct Watched<'a> {
    processes: ProcessTree,
    guard: &'a Guard,
    signals: &'a mut Signals,
    terms: &'a Terms,
    runtime: &'a Runtime,
    /// The last signal that has asked the command to end.
    asked: Option<Received>,
    /// The last HUP, and when it came. It has asked for the end only if the command ends soon.
    hangup: Option<(Received, Timestamp)>,
}

impl<'a> Watched<'a> {
    pub(super) const fn new(
        processes: ProcessTree,
        guard: &'a Guard,
        signals: &'a mut Signals,
        terms: &'a Terms,
        runtime: &'a Runtime,
    ) -> Self {
        Self { processes, guard, signals, terms, runtime, asked: None, hangup: None }
    }

    /// Waits until the command ends, and stops it if its lease is about to end. Also returns the
    /// signal that had asked the command to end, if one had.
    pub(super) async fn until_end(mut self) -> io::Result<(End, Option<Received>)> {
        let (lost, expiring) = (self.guard.lost(), self.guard.expiring());
        let end = tokio::select! {
            biased;
            end = self.ends_itself() => match end? {
                _ if self.processes.was_overdue() => self.stop().await?,
                end => end,
            },
            _loss = lost => self.stop().await?,
            () = expiring => self.stop().await?,
        };
        Ok((end, self.asked))
    }

    async fn ends_itself(&mut self) -> io::Result<End> {
        let status = self.first_ended().await?;
        let recent = self.hangup.filter(|(_, at)| self.runtime.now().since(*at) < RELOAD);
        self.asked = self.asked.or(recent.map(|(hangup, _)| hangup));
        // What a command leaves when it is done, it has left on purpose, such as a service. What it
        // leaves when it is cut off is its work.
        let cut_off = self.asked.is_some() || status::is_of_signal(status::of(status));
        if cut_off || self.terms.wait_for_all {
            let key = &self.terms.key;
            let line = format!("`{key}` stays locked until the rest of the command has ended");
            self.rest_ended(|_| {}, cut_off.then_some(line)).await;
        }
        Ok(End::Itself { status, left: self.processes.still_running() })
    }

    /// Stops all processes of the command: with TERM, and with KILL when `kill_after` has passed or
    /// the lease is over.
    async fn stop(&mut self) -> io::Result<End> {
        if !self.guard.loss().is_some_and(leaves_no_time) {
            self.processes.stop();
            let (time_is_up, ran_out) =
                (self.runtime.sleep(self.terms.kill_after), ran_out(self.guard));
            let all_ended = async {
                self.first_ended().await?;
                self.rest_ended(|_| {}, None).await;
                io::Result::Ok(())
            };
            tokio::select! {
                biased;
                () = ran_out => {}
                () = time_is_up => {}
                ended = all_ended => ended?,
            }
        }
        self.processes.kill();
        let key = &self.terms.key;
        let line =
            format!("the lock on `{key}` is lost, but a part of the command can't be stopped");
        self.rest_ended(ProcessTree::kill, Some(line)).await;
        self.first_ended().await?;
        Ok(End::Stopped { loss: self.guard.loss(), wholly: self.processes.knows_all() })
    }

    /// Waits for the end of the first process.
    async fn first_ended(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.processes.status()? {
                // A signal to both may have ended the command before this process has looked.
                while let Some(received) = self.signals.take() {
                    self.pass_on(received);
                }
                return Ok(status);
            }
            self.next_event().await;
        }
    }

    /// Waits until no process is left, and calls `again` while some are. If that takes long, prints
    /// `line` with their names.
    async fn rest_ended(&mut self, again: fn(&mut ProcessTree), mut line: Option<String>) {
        let long = self.runtime.now() + LONG;
        loop {
            let left = self.processes.still_running();
            if left.is_empty() {
                return;
            }
            again(&mut self.processes);
            let is_long = self.runtime.now() >= long;
            if let Some(line) = line.take_if(|_| is_long) {
                say_aside(format!("{line}: {}", left.join(", ")));
            }
            let pause = self.runtime.sleep(if is_long { LONG } else { LOOK });
            tokio::select! { () = self.next_event() => {}, () = pause => {} }
        }
    }

    /// Waits until a process may have ended, until a signal was passed on to the command, or until
    /// the processes must be looked after again.
    async fn next_event(&mut self) {
        let pause = self.runtime.sleep(self.processes.supervise(self.guard, self.runtime));
        tokio::select! {
            biased;
            received = self.signals.for_command() => self.pass_on(received),
            () = self.processes.changed() => {}
            () = pause => {}
        }
    }

    fn pass_on(&mut self, received: Received) {
        self.processes.pass_on(received);
        if received.may_be_reload() {
            self.hangup = Some((received, self.runtime.now()));
        } else if received.is_ending() {
            self.asked = Some(received);
        }
    }
}

/// Whether the key may be granted to another from now on, but has not been so far.
const fn leaves_no_time(loss: Loss) -> bool {
    matches!(loss, Loss::Expired | Loss::Unconfirmed)
}

/// Returns when the lease is lost in such a way. After a revocation it does not return: the key
/// may be granted already, and the command still gets its time to end.
async fn ran_out(guard: &Guard) {
    if !leaves_no_time(guard.lost().await) {
        std::future::pending::<()>().await;
    }
}

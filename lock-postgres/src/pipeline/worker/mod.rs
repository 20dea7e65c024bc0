//! The background task that owns the connection, and its main loop.
//!
//! While the process is active, [`Worker::serve_until_idle`] repeats these steps:
//!
//! 1. Wait for work.
//! 2. Send the backlog and pass on the responses, in [`round_trip`].
//! 3. Send a test notification if the *listener* asks for one. That is the optional second
//!    connection, at the `listen_url`, which uses the test to check that notifications arrive.
//! 4. Start to listen on the main connection, if a lease now needs that.
//! 5. Every few seconds, *sweep*: have the server delete its expired rows.
//! 6. After each sweep, forget what has expired, and stop if the process is idle.
//!
//! An idle process sends nothing until its next submission. The same task also runs the listener,
//! and the sweeps that take too long for the main connection.

mod responses;
mod round_trip;

use std::{future::pending, ops::ControlFlow, sync::Arc, time::Duration};

use futures::FutureExt as _;
use leasehold::{Result, Timestamp, timeout_at};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::{
    intake::Intake, listen_policy::ListenPolicy, server_state::ServerState, submission::Submission,
};
use crate::{
    connect::{Attempts, Connection, Link, Listening, Shared, ValidatedConfig, listen, sweep},
    error::leaves_connection_usable,
    inbox::Inbox,
};

/// How often an active process sweeps. A sweep also detects and replaces a dead connection.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The interval while the connection is down and a lease holder needs it, to hear of a revocation.
/// Each sweep then tries to reconnect.
const RECONNECT_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// How long an idle process keeps its silent connection. Load balancers commonly drop one after
/// four minutes or more.
const IDLE_CONNECTION_TTL: Duration = Duration::from_secs(180);

/// Runs the worker until the pipeline is dropped and all submissions are sent.
///
/// With `connected`, the worker connects at once and reports the result there. Otherwise it
/// connects for the first submission.
pub(super) async fn run(
    shared: Arc<Shared>,
    arrivals: mpsc::UnboundedReceiver<Submission>,
    connected: Option<oneshot::Sender<Result<()>>>,
) {
    let Shared { settings, inbox, .. } = &*shared;
    let test_wanted = &Notify::new();
    let long_sweep_wanted = &Notify::new();
    let (active_sender, active_receiver) = watch::channel(true);

    let worker = Worker {
        settings,
        inbox,
        intake: Intake::new(arrivals, settings.dialer.runtime.now()),
        connection: Connection::new(&shared),
        server: ServerState::new(settings, inbox),
        listen_policy: ListenPolicy::default(),
        test_wanted,
        next_sweep: Timestamp::ORIGIN,
        failed_sweeps: sweep::Failures::new(settings, long_sweep_wanted),
    };

    let listening = async {
        match &settings.listen_dialer {
            Some(dialer) => listen(dialer, inbox, test_wanted, active_receiver).await,
            None => pending().await,
        }
    };
    // Only the first of these ever ends.
    tokio::select! {
        () = worker.serve(connected, active_sender) => {}
        () = sweep::serve_long_sweeps(settings, long_sweep_wanted) => {}
        () = listening => {}
    }
}

struct Worker<'a> {
    settings: &'a ValidatedConfig,
    inbox: &'a Inbox,
    intake: Intake,
    connection: Connection<'a>,
    server: ServerState<'a>,
    listen_policy: ListenPolicy,
    /// The listener's request for a test notification.
    test_wanted: &'a Notify,
    next_sweep: Timestamp,
    failed_sweeps: sweep::Failures<'a>,
}

/// Why an active period has ended.
#[derive(PartialEq, Eq)]
enum Stop {
    Idle,
    /// No more submissions can come.
    Closed,
}

impl Worker<'_> {
    /// Alternates between active and idle periods, and tells the listener whether it `is_active`.
    async fn serve(
        mut self,
        connected: Option<oneshot::Sender<Result<()>>>,
        is_active: watch::Sender<bool>,
    ) {
        if let Some(caller) = connected {
            // Connect with a sweep, since a short-lived process exits before the next is due.
            let _caller_may_be_gone = caller.send(self.sweep().await.map(drop));
        }

        while self.serve_until_idle().await == Stop::Idle {
            is_active.send_replace(false);
            self.server.pause_log.record_inactivity();

            let Some(submission) = self.wait_while_idle().await else { break };
            self.intake.add(submission);
            is_active.send_replace(true);
        }
        self.connection.close();
        self.server.pause_log.record_inactivity();
    }

    /// Waits for the next submission. Meanwhile the connection is kept for a while if that is safe,
    /// and then closed. `None` if the pipeline was dropped.
    async fn wait_while_idle(&mut self) -> Option<Submission> {
        self.connection.begin_idle_period();
        if self.connection.is_open() {
            tokio::select! {
                biased;
                () = self.connection.watch() => {}
                () = self.settings.dialer.runtime.sleep(IDLE_CONNECTION_TTL) => {}
                submission = self.intake.arrivals.recv() => return submission,
            }
            self.connection.close();
        }
        self.intake.arrivals.recv().await
    }

    /// Sends submissions and sweeps until the process is idle, or the pipeline is closed.
    async fn serve_until_idle(&mut self) -> Stop {
        let runtime = &self.settings.dialer.runtime;
        self.next_sweep = runtime.now() + SWEEP_INTERVAL;

        loop {
            if !self.intake.backlog.has_due(runtime.now()) {
                let waiting = timeout_at(runtime.clock(), self.next_timer(), self.wait_for_work());
                if let Some(ControlFlow::Break(stop)) = waiting.await {
                    return stop;
                }
            }
            if self.intake.backlog.has_due(runtime.now()) {
                self.send_backlog().await;
            }

            let is_test_wanted = self.test_wanted.notified().now_or_never().is_some();
            if is_test_wanted && let Ok(link) = self.take_link().await {
                self.connection.send_test(link).await;
            }

            let now = runtime.now();
            self.start_listening_if_due(now);

            if now >= self.next_sweep {
                let interval = match self.sweep().await {
                    // The next sweep stays due, so that sweeps alternate with the submissions.
                    Ok(sweep::Outcome::ExpiredRowsLeft) => continue,
                    Err(_) if self.wants_revocations() => RECONNECT_SWEEP_INTERVAL,
                    Ok(sweep::Outcome::Finished) | Err(_) => SWEEP_INTERVAL,
                };
                self.next_sweep = runtime.now() + interval;

                self.catch_up(now);
                if self.intake.is_idle(now) {
                    return Stop::Idle;
                }
            }
        }
    }

    /// To start listening, this tells the holders that they may have missed a revocation. They
    /// confirm their leases, and that call carries the `LISTEN`. So each revocation shows either in
    /// the response to that call or in a notification.
    fn start_listening_if_due(&mut self, now: Timestamp) {
        if self.listen_policy.start_if_due(&self.intake.activity, now) {
            self.inbox.lockers.notify_may_have_missed();
        }
    }

    /// Takes in new submissions, and forgets the leases and minimum holds that have ended.
    fn catch_up(&mut self, now: Timestamp) {
        self.intake.add_arrivals();
        self.intake.activity.advance_to(now);
        self.server.holds.forget_ended(now);
    }

    /// When the loop has something to do even if nothing arrives.
    fn next_timer(&self) -> Timestamp {
        let other_timers = [self.intake.backlog.postponed_until(), self.listen_policy.next_due()];
        other_timers.into_iter().flatten().fold(self.next_sweep, Timestamp::min)
    }

    fn wants_revocations(&self) -> bool {
        self.listen_policy.should_listen() && self.intake.activity.tracks_leases()
    }

    /// Waits until a submission arrives, the listener wants a test, or the connection is closed.
    async fn wait_for_work(&mut self) -> ControlFlow<Stop> {
        let is_listening_holder =
            self.connection.listening() == Listening::On && self.intake.activity.tracks_leases();

        tokio::select! {
            biased;
            () = self.connection.watch() => if is_listening_holder {
                self.sweep_early_to_reconnect();
            },
            submission = self.intake.arrivals.recv() => match submission {
                Some(submission) => self.intake.add(submission),
                None => return ControlFlow::Break(Stop::Closed),
            },
            // Waiting has consumed the request, so restore it for the main loop.
            () = self.test_wanted.notified() => self.test_wanted.notify_one(),
        }
        ControlFlow::Continue(())
    }

    /// Shortens the current interval between sweeps to [`RECONNECT_SWEEP_INTERVAL`].
    fn sweep_early_to_reconnect(&mut self) {
        let time_saved = SWEEP_INTERVAL.saturating_sub(RECONNECT_SWEEP_INTERVAL);
        self.next_sweep = self.next_sweep.before(time_saved);
    }

    /// Takes the open connection for a round trip, or connects.
    async fn take_link(&mut self) -> Result<Link> {
        let has_leases = self.intake.activity.tracks_leases();
        let attempts = if has_leases { Attempts::Staggered } else { Attempts::Single };
        self.connection.take(attempts).await
    }

    /// Sweeps once. This fails only if the connection does.
    async fn sweep(&mut self) -> Result<sweep::Outcome> {
        let mut link = self.take_link().await?;
        let sent_at = self.settings.dialer.runtime.now();
        self.listen_policy.stop_if_unneeded(&self.intake.activity, sent_at);
        self.update_listening(&mut link);

        // A sweep has no callers of its own, but those in the backlog wait behind it.
        let should_keep_waiting = self.connection.should_keep_waiting_fn();
        let timing_out = self.intake.time_out_callers(&mut [], self.settings, should_keep_waiting);

        match self.connection.sweep(link, timing_out).await {
            Ok(reply) => {
                self.failed_sweeps.clear();
                self.server.update(&reply, sent_at, &mut self.intake.backlog);
                self.server.report_confirmation_limit(&reply, sent_at);
                Ok(sweep::Outcome::of(&reply))
            }
            Err(error) if leaves_connection_usable(&error) => {
                self.failed_sweeps.add(&error);
                Ok(sweep::Outcome::Finished)
            }
            Err(error) => Err(error),
        }
    }

    /// Adds a `LISTEN` or `UNLISTEN` to the link's next round trip, if the policy has changed.
    fn update_listening(&self, link: &mut Link) {
        link.channel.listen_if(self.listen_policy.should_listen(), &self.inbox.listening_name);
    }
}

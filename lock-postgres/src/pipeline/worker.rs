//! The background task that owns the connection, sends batches and dispatches responses.
//!
//! While the process is active, `serve_until_idle` repeats these steps: wait for work, send the
//! backlog in one round trip and pass on its responses, send a test message if the listener wants
//! one, and sweep if that is due. An idle process sends nothing until its next submission.

use std::{future::pending, ops::ControlFlow, sync::Arc, time::Duration};

use futures::FutureExt as _;
use leasehold::{Result, Timestamp, timeout_at};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::{
    intake::Intake, interest::Interest, server_state::ServerState, submission::Submission,
};
use crate::{
    connect::{Connection, Link, Listening, Shared, ValidatedConfig, listen, sweep},
    error::{busy, leaves_connection_usable},
    inbox::Inbox,
    pause::MAX_TTL_WAIT,
    protocol::{Batch, Response},
};

/// How often an active process deletes expired claims. This also detects a dead connection.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The least time between two sweeps, if the second is to replace a closed connection.
const MIN_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// How long an idle process keeps its silent connection. Load balancers commonly drop one after
/// four minutes or more.
const IDLE_CONNECTION_TTL: Duration = Duration::from_secs(180);

/// Runs until all submissions are done and no more can come. If somebody waits to be `connected`,
/// it connects at once, and otherwise for the first submission.
pub(super) async fn run(
    shared: Arc<Shared>,
    arrivals: mpsc::UnboundedReceiver<Submission>,
    connected: Option<oneshot::Sender<Result<()>>>,
) {
    let Shared { settings, inbox, .. } = &*shared;
    let test_wanted = &Notify::new();
    let long_sweep_wanted = &Notify::new();
    let (is_active, while_active) = watch::channel(true);

    let worker = Worker {
        settings,
        inbox,
        intake: Intake::new(arrivals, settings.dialer.runtime.now()),
        connection: Connection::new(&shared),
        server: ServerState::new(settings, inbox),
        interest: Interest::default(),
        test_wanted,
        next_sweep: Timestamp::ORIGIN,
        failed_sweeps: sweep::Failures::new(settings, long_sweep_wanted),
    };

    let listening = async {
        match &settings.listener {
            Some(dialer) => listen(dialer, inbox, test_wanted, while_active).await,
            None => pending().await,
        }
    };
    tokio::select! {
        () = worker.serve(connected, is_active) => {}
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
    interest: Interest,
    /// The listener's request for a test message.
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
            // The first call is a sweep, since a short-lived process gets to no other.
            let _caller_may_be_gone = caller.send(self.sweep().await.map(drop));
        }

        while self.serve_until_idle().await == Stop::Idle {
            is_active.send_replace(false);
            self.server.pause.record_inactivity();

            let Some(submission) = self.wait_while_idle().await else { break };
            self.intake.add(submission);
            is_active.send_replace(true);
        }
        self.connection.close();
        self.server.pause.record_inactivity();
    }

    /// Waits for the next submission, and disconnects unless the connection is worth keeping.
    async fn wait_while_idle(&mut self) -> Option<Submission> {
        if self.connection.keep_while_idle() {
            tokio::select! {
                biased;
                () = self.connection.watch() => {}
                () = self.settings.dialer.runtime.sleep(IDLE_CONNECTION_TTL) => {}
                submission = self.intake.arrivals.recv() => return submission,
            }
        }

        self.connection.close();
        self.intake.arrivals.recv().await
    }

    /// Sends submissions and sweeps until the process is idle, or the pipeline is closed.
    async fn serve_until_idle(&mut self) -> Stop {
        let runtime = &self.settings.dialer.runtime;
        self.next_sweep = runtime.now() + SWEEP_INTERVAL;

        loop {
            let due = self.intake.backlog.next_due();
            if due > runtime.now() {
                let until = due.min(self.next_sweep).min(self.interest.next_due());
                let waiting = timeout_at(runtime.clock(), until, self.wait_for_work());
                if let Some(ControlFlow::Break(stop)) = waiting.await {
                    return stop;
                }
            }
            if self.intake.backlog.next_due() <= runtime.now() {
                self.send_backlog().await;
            }

            if self.test_wanted.notified().now_or_never().is_some()
                && let Ok(link) = self.link().await
            {
                self.connection.send_test(link).await;
            }

            // The call that confirms the leases also starts to listen, so no revocation is missed.
            let now = runtime.now();
            if self.interest.watch_due_leases(&self.intake.activity, now) {
                self.inbox.revocations.notify_may_have_missed();
            }

            if now >= self.next_sweep {
                let interval = match self.sweep().await {
                    // The next sweep stays due, so that sweeps alternate with the submissions.
                    Ok(sweep::Outcome::ClaimsLeft) => continue,
                    // A holder misses revocations until it has a connection again.
                    Err(_) if self.wants_revocations() => MIN_SWEEP_INTERVAL,
                    Ok(sweep::Outcome::Finished) | Err(_) => SWEEP_INTERVAL,
                };
                self.next_sweep = runtime.now() + interval;

                self.intake.add_arrivals();
                self.intake.activity.record_sweep(now);
                self.server.holds.forget_ended(now);
                if self.intake.is_idle(now) {
                    return Stop::Idle;
                }
            }
        }
    }

    fn wants_revocations(&self) -> bool {
        self.interest.should_listen() && self.intake.activity.holds_leases()
    }

    /// Waits for a submission, the listener's request, or the server's close of the connection.
    async fn wait_for_work(&mut self) -> ControlFlow<Stop> {
        let expects_revocations =
            self.connection.listening() == Listening::On && self.intake.activity.holds_leases();

        tokio::select! {
            biased;
            () = self.connection.watch() => if expects_revocations {
                self.next_sweep = (self.next_sweep + MIN_SWEEP_INTERVAL).before(SWEEP_INTERVAL);
            },
            submission = self.intake.arrivals.recv() => match submission {
                Some(submission) => self.intake.add(submission),
                None => return ControlFlow::Break(Stop::Closed),
            },
            () = self.test_wanted.notified() => self.test_wanted.notify_one(),
        }
        ControlFlow::Continue(())
    }

    async fn link(&mut self) -> Result<Link> {
        self.connection.take(self.intake.activity.holds_leases()).await
    }

    async fn send_backlog(&mut self) {
        let runtime = &self.settings.dialer.runtime;
        let link = self.link().await;
        self.intake.gather(runtime.clock()).await;
        let link = match link {
            Ok(link) => link,
            // The whole backlog fails, so that nothing piles up while the server is unreachable.
            Err(error) => {
                self.server.holds.record_failure();
                return self.intake.backlog.fail(&error);
            }
        };

        let sent = runtime.now();
        let capacity = link.capacity(self.intake.backlog.renewals());
        let mut batches = self.intake.backlog.take(capacity, sent);
        if batches.is_empty() {
            return self.connection.put_back(link);
        }

        let responses = self.call(link, &mut batches).await;
        let now = runtime.now();

        let mut submissions = batches.into_iter().flatten();
        match responses {
            Ok(responses) => {
                self.intake.linger.record_response(responses.len(), now.since(sent), now);
                for (response, submission) in responses.into_iter().zip(&mut submissions) {
                    self.settle(submission, response, now);
                }

                // The server had no time for the rest.
                let Intake { backlog, unsent, .. } = &mut self.intake;
                backlog.put_back(
                    submissions.inspect(|submission| unsent.record_unprocessed(submission)),
                );
            }
            Err(error) => {
                self.server.holds.record_failure();
                for submission in submissions {
                    self.intake.activity.record_sent(&submission, None, now);
                    submission.respond(match self.connection.was_stale() {
                        true => Ok(Response::StaleConnection(error.clone())),
                        false => Err(error.clone()),
                    });
                }
            }
        }
    }

    /// Passes a response on, or retries later if the key was busy.
    fn settle(&mut self, submission: Submission, response: Response, now: Timestamp) {
        self.intake.activity.record_sent(&submission, Some(&response), now);
        self.intake.unsent.record_response(&submission, &response);
        match (&response, submission.id, self.connection.listening()) {
            (Response::Held(held), _, Listening::Off | Listening::On) if held.ahead.is_some() => {
                self.interest.record_wait(now);
            }
            (Response::Granted(_), Some(id), Listening::Off) => {
                self.interest.record_unwatched(id, now);
            }
            _ => {}
        }
        if submission.id.is_some()
            && matches!(response, Response::Granted(_) | Response::Done(true))
        {
            self.connection.note_commit();
        }

        match response {
            Response::Busy
                if now.since(submission.arrived_at) < self.settings.response_timeout.get() =>
            {
                self.intake.backlog.postpone(submission, now);
            }
            Response::Busy => submission.respond(Err(busy())),
            response => submission.respond(Ok(response)),
        }
    }

    /// Sweeps once. It fails only if the connection does.
    async fn sweep(&mut self) -> Result<sweep::Outcome> {
        let mut link = self.link().await?;
        let sent = self.settings.dialer.runtime.now();
        self.interest.review(&self.intake.activity, sent);
        self.update_listening(&mut link);

        let when_overdue =
            self.intake.fail_overdue(&mut [], self.settings, self.connection.work_detector());

        match self.connection.sweep(link, when_overdue).await {
            Ok(reply) => {
                self.failed_sweeps.clear();
                self.server.update(&reply, sent, &mut self.intake.backlog);
                self.server.report_limit(&reply, sent);
                Ok(sweep::Outcome::of(&reply))
            }
            Err(error) if leaves_connection_usable(&error) => {
                self.failed_sweeps.add(&error);
                Ok(sweep::Outcome::Finished)
            }
            Err(error) => Err(error),
        }
    }

    /// Call this just before a round trip.
    fn update_listening(&self, link: &mut Link) {
        link.channel.listen_if(self.interest.should_listen(), &self.inbox.listening_name);
    }

    /// One round trip. Returns the responses to the first submissions, as far as the server had
    /// time.
    async fn call(
        &mut self,
        mut link: Link,
        submissions: &mut [Vec<Submission>],
    ) -> Result<Vec<Response>> {
        let runtime = &self.settings.dialer.runtime;
        self.update_listening(&mut link);
        let client = match (link.channel.listening, &self.settings.listener) {
            (Listening::Never, None) => &self.inbox.polling_name,
            _ => &self.inbox.listening_name,
        };

        let batch = |submissions: &Vec<Submission>| {
            // No limit is shorter than this, so other leases don't depend on it.
            let mut ttls = submissions.iter().filter_map(|submission| submission.ttl);
            let asks_limit = ttls.any(|ttl| Duration::from_micros(ttl) > MAX_TTL_WAIT);
            let ops = submissions.iter().map(|submission| (submission.op, &submission.json));
            Batch::new(ops, client, asks_limit)
        };
        let batches: Vec<_> = submissions.iter().map(batch).collect();
        for submission in submissions.iter().flatten() {
            self.intake.unsent.record_sent(submission);
        }

        let when_overdue =
            self.intake.fail_overdue(submissions, self.settings, self.connection.work_detector());
        let sent = runtime.now();
        let replies = self.connection.call(link, client, &batches, when_overdue).await?;

        if let Some(last) = replies.last() {
            self.server.update(last, sent, &mut self.intake.backlog);
        }
        for (reply, _) in replies.iter().zip(&batches).filter(|(_, batch)| batch.asks_limit) {
            self.server.report_limit(reply, sent);
        }

        let mut responses = Vec::new();
        for (reply, batch) in replies.into_iter().zip(submissions.iter()) {
            responses.extend(self.server.unpack(reply, batch));
        }
        for response in &mut responses {
            match response {
                Response::Granted(granted) => granted.sent = sent,
                Response::Held(held) => {
                    held.is_notified = self.inbox.is_receiving();
                    held.has_stale_session_ended = self.connection.has_ended_stale_session();
                }
                _ => {}
            }
        }
        Ok(responses)
    }
}

//! The background task that owns the connection, sends batches and dispatches responses.

use std::{future::pending, ops::ControlFlow, sync::Arc, time::Duration};

use futures::FutureExt as _;
use leasehold::{Effect, Error, Result, Timestamp, backend::ServerClock, timeout_at};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::{
    activity::IdleTracker, backlog::Backlog, interest::Interest, linger::Linger,
    pause_log::PauseLog, recent_holds::RecentHolds, submission::Submission, unsent::UnsentRequests,
};
use crate::{
    connect::{Connection, Link, Listening, Shared, ValidatedConfig, listen, sweep},
    error::{busy, leaves_connection_usable},
    inbox::Inbox,
    pause::{MAX_TTL_WAIT, Pause},
    protocol::{Batch, Reply, Response},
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

    let intake = Intake {
        arrivals,
        backlog: Backlog::default(),
        unsent: UnsentRequests::default(),
        linger: Linger::default(),
        activity: IdleTracker::new(settings.dialer.runtime.now()),
    };
    let worker = Worker {
        settings,
        inbox,
        intake,
        is_active,
        test_wanted,
        long_sweep_wanted,
        next_sweep: Timestamp::ORIGIN,
        failed_sweeps: sweep::Failures::default(),
        connection: Connection::new(&shared),
        interest: Interest::default(),
        clock: ServerClock::default(),
        pause: PauseLog::default(),
        holds: RecentHolds::default(),
    };

    let listening = async {
        match &settings.listener {
            Some(dialer) => listen(dialer, inbox, test_wanted, while_active).await,
            None => pending().await,
        }
    };
    tokio::select! {
        () = worker.serve(connected) => {}
        () = sweep::serve_long_sweeps(settings, long_sweep_wanted) => {}
        () = listening => {}
    }
}

/// The submissions that are not sent yet, and all that keeps track of submissions.
struct Intake {
    arrivals: mpsc::UnboundedReceiver<Submission>,
    backlog: Backlog,
    unsent: UnsentRequests,
    linger: Linger,
    activity: IdleTracker,
}

impl Intake {
    fn add(&mut self, submission: Submission) {
        self.activity.record_arrival(&submission);
        if self.unsent.admit(&submission) {
            self.linger.record_arrival(submission.arrived_at);
            self.backlog.push(submission);
        } else {
            submission.respond(Ok(Response::Done(false)));
        }
    }

    fn add_arrivals(&mut self) {
        while let Ok(submission) = self.arrivals.try_recv() {
            self.add(submission);
        }
    }

    /// Runs for as long as the response for the `sent` submissions is overdue. It fails their
    /// callers, and those who wait behind them, unless they [keep waiting](Submission::overdue).
    async fn fail_overdue(
        &mut self,
        sent: &mut [Vec<Submission>],
        settings: &ValidatedConfig,
        server_is_working: impl Fn() -> bool + Send,
    ) {
        let runtime = &settings.dialer.runtime;
        let timeout = settings.response_timeout.get();
        let no_response = Error::no_answer("batch", timeout);
        let unsent = no_response.clone().with_effect(Effect::None);

        loop {
            let began = runtime.now();
            for submission in sent.iter_mut().flatten() {
                submission.overdue(&no_response, server_is_working());
            }

            runtime.sleep(timeout).await;
            self.add_arrivals();
            self.backlog.fail_overdue(began, &unsent, server_is_working());
        }
    }
}

struct Worker<'a> {
    settings: &'a ValidatedConfig,
    inbox: &'a Inbox,
    intake: Intake,
    is_active: watch::Sender<bool>,
    /// The listener's request for a test message.
    test_wanted: &'a Notify,
    long_sweep_wanted: &'a Notify,
    next_sweep: Timestamp,
    failed_sweeps: sweep::Failures,
    connection: Connection<'a>,
    interest: Interest,
    clock: ServerClock,
    pause: PauseLog,
    holds: RecentHolds,
}

impl Worker<'_> {
    async fn serve(mut self, connected: Option<oneshot::Sender<Result<()>>>) {
        if let Some(caller) = connected {
            // The first call is a sweep, since a short-lived process gets to no other.
            let _caller_may_be_gone = caller.send(self.sweep().await.map(drop));
        }

        while self.serve_until_idle().await.is_continue() {
            self.is_active.send_replace(false);
            self.pause.record_inactivity();

            let Some(submission) = self.wait_while_idle().await else { break };
            self.intake.add(submission);
            self.is_active.send_replace(true);
        }
        self.connection.close();
        self.pause.record_inactivity();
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

    /// Sends submissions and sweeps until the process is idle. Breaks if no more submissions can
    /// come.
    async fn serve_until_idle(&mut self) -> ControlFlow<()> {
        let runtime = &self.settings.dialer.runtime;
        self.next_sweep = runtime.now() + SWEEP_INTERVAL;

        loop {
            let due = self.intake.backlog.next_due();
            if due > runtime.now() {
                let until = due.min(self.next_sweep).min(self.interest.next_due());
                let waiting = timeout_at(runtime.clock(), until, self.wait_for_work());
                waiting.await.unwrap_or(ControlFlow::Continue(()))?;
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

            if now >= self.next_sweep
                && let Some(interval) = self.sweep_when_due().await
            {
                self.next_sweep = runtime.now() + interval;
                self.intake.add_arrivals();
                self.intake.activity.record_sweep(now);
                self.holds.forget_ended(now);
                if self.intake.activity.is_idle(now)
                    && self.intake.backlog.next_due() == Timestamp::MAX
                {
                    return ControlFlow::Continue(());
                }
            }
        }
    }

    /// Sweeps, and returns the time until the next sweep. `None` if this one has left something, so
    /// that sweeps alternate with the submissions.
    async fn sweep_when_due(&mut self) -> Option<Duration> {
        match self.sweep().await {
            Ok(is_complete) => is_complete.then_some(SWEEP_INTERVAL),
            // A holder misses revocations until it has a connection again.
            Err(_) if self.interest.should_listen() && self.intake.activity.holds_leases() => {
                Some(MIN_SWEEP_INTERVAL)
            }
            Err(_) => Some(SWEEP_INTERVAL),
        }
    }

    /// Breaks if no more submissions can come. Notices meanwhile if the server closes the
    /// connection.
    async fn wait_for_work(&mut self) -> ControlFlow<()> {
        let expects_revocations =
            self.connection.listening() == Listening::On && self.intake.activity.holds_leases();

        tokio::select! {
            biased;
            () = self.connection.watch() => if expects_revocations {
                self.next_sweep = (self.next_sweep + MIN_SWEEP_INTERVAL).before(SWEEP_INTERVAL);
            },
            submission = self.intake.arrivals.recv() => match submission {
                Some(submission) => self.intake.add(submission),
                None => return ControlFlow::Break(()),
            },
            () = self.test_wanted.notified() => self.test_wanted.notify_one(),
        }
        ControlFlow::Continue(())
    }

    async fn link(&mut self) -> Result<Link> {
        self.connection.take(self.intake.activity.holds_leases()).await
    }

    /// Adds the submissions that have come, and those that are worth a short wait.
    async fn gather(&mut self) {
        let clock = self.settings.dialer.runtime.clock();
        let intake = &mut self.intake;
        loop {
            intake.add_arrivals();

            let until = intake.linger.waits_until().filter(|_| !intake.backlog.fills_batch());
            let Some(until) = until else { return };
            let Some(Some(submission)) = timeout_at(clock, until, intake.arrivals.recv()).await
            else {
                return;
            };
            intake.add(submission);
        }
    }

    async fn send_backlog(&mut self) {
        let link = self.link().await;
        self.gather().await;
        let link = match link {
            Ok(link) => link,
            // The whole backlog fails, so that nothing piles up while the server is unreachable.
            Err(error) => {
                self.holds.record_failure();
                return self.intake.backlog.fail(&error);
            }
        };

        let runtime = &self.settings.dialer.runtime;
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
                self.holds.record_failure();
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

    /// Sweeps once, and says whether that is all for now. It fails only if the connection does.
    async fn sweep(&mut self) -> Result<bool> {
        let mut link = self.link().await?;
        let sent = self.settings.dialer.runtime.now();
        self.interest.review(&self.intake.activity, sent);
        self.update_listening(&mut link);

        let when_overdue =
            self.intake.fail_overdue(&mut [], self.settings, self.connection.work_detector());

        match self.connection.sweep(link, when_overdue).await {
            Ok(reply) => {
                self.failed_sweeps = sweep::Failures::default();
                self.note_server(&reply, sent);
                let limit = reply.confirmation_limit();
                self.inbox.revocations.notify_confirmations_limited(limit, sent);
                Ok(!sweep::has_more_to_sweep(&reply))
            }
            Err(error) if leaves_connection_usable(&error) => {
                self.failed_sweeps.add(&error, self.settings, self.long_sweep_wanted);
                Ok(true)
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
            self.note_server(last, sent);
        }

        for (reply, _) in replies.iter().zip(&batches).filter(|(_, batch)| batch.asks_limit) {
            self.inbox.revocations.notify_confirmations_limited(reply.confirmation_limit(), sent);
        }

        let mut responses = Vec::new();
        for (mut reply, batch) in replies.into_iter().zip(submissions.iter()) {
            self.explain_refusals(&mut reply);
            for (submission, response) in batch.iter().zip(&reply.answers) {
                self.holds.record(submission, response, &reply, runtime.now());
            }
            reply.messages.iter().flatten().for_each(|message| self.inbox.deliver_reply(message));
            responses.extend(
                reply.answers.into_iter().map(|answer| answer.with_quarantine(reply.quarantine)),
            );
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

    /// Acts on what a reply says of the server.
    fn note_server(&mut self, reply: &Reply, sent: Timestamp) {
        let runtime = &self.settings.dialer.runtime;
        self.clock.compare(sent, runtime.clock(), reply.now, &self.inbox.revocations);

        for submission in self.holds.take_due(reply, runtime.now()) {
            self.intake.backlog.push(submission);
        }

        // Behind a pooler, or after a restore in place, no new connection shows the loss.
        let is_new_pause = self.pause.record(&Pause::of_reply(reply), self.settings);
        if is_new_pause {
            self.inbox.revocations.notify_may_have_missed();
        }
    }

    /// Tells the lockers why the reply has refused requests for a quarantine, if it has.
    fn explain_refusals(&self, reply: &mut Reply) {
        let is_refusal =
            |answer: &Response| matches!(answer, Response::Held(held) if held.is_quarantine());
        if !reply.answers.iter().any(is_refusal) {
            return;
        }

        let pause = Pause::of_reply(reply);
        self.inbox.revocations.notify_quarantine_explained(&pause.explain(&self.settings.schema));
        for answer in &mut reply.answers {
            if let Response::Held(held) = answer {
                held.pause = Some(Box::new(pause));
            }
        }
    }
}

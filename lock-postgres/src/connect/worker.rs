//! The task that has the connection: it sends what has arrived, and answers each caller.

use std::{future::pending, ops::ControlFlow, sync::Arc, time::Duration};

use futures::FutureExt as _;
use leasehold::{Effect, Error, Result, Timestamp, backend::ServerClock, observe, timeout_at};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::{
    Link,
    activity::Activity,
    backlog::Backlog,
    connection::{Connection, Shared},
    gathering::Gathering,
    job::Job,
    listener::listen,
    settings::Checked,
    sweep,
    unsent::Unsent,
};
use crate::{
    error::{busy, is_conflict, leaves_connection_usable},
    inbox::Inbox,
    protocol::{Answer, Batch, Reply},
};

/// How often claims that are over are deleted, unless this process is idle. This also finds a
/// connection that has gone silent.
const SWEEP_EVERY: Duration = Duration::from_secs(5);

/// Runs until all jobs are done and no more can come. If somebody waits to be `connected`, it
/// connects at once, and otherwise for the first job.
pub(super) async fn run(
    shared: Arc<Shared>,
    arrivals: mpsc::UnboundedReceiver<Job>,
    connected: Option<oneshot::Sender<Result<()>>>,
) {
    let Shared { settings, inbox, .. } = &*shared;
    let test_wanted = &Notify::new();
    let long_sweep_wanted = &Notify::new();
    let (is_active, while_active) = watch::channel(true);
    let jobs = Jobs {
        arrivals,
        backlog: Backlog::default(),
        unsent: Unsent::default(),
        gathering: Gathering::default(),
        activity: Activity::new(settings.dialer.runtime.now()),
    };
    let worker = Worker {
        settings,
        inbox,
        jobs,
        is_active,
        test_wanted,
        long_sweep_wanted,
        failed_sweeps: sweep::Failures::default(),
        connection: Connection::new(&shared),
        clock: ServerClock::default(),
        in_quarantine: false,
        warned_of_ttl: false,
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

/// The jobs that are not sent yet, and all that keeps track of jobs.
struct Jobs {
    arrivals: mpsc::UnboundedReceiver<Job>,
    backlog: Backlog,
    unsent: Unsent,
    gathering: Gathering,
    activity: Activity,
}

impl Jobs {
    fn add(&mut self, job: Job) {
        self.activity.came(&job);
        if self.unsent.admits(&job) {
            self.gathering.came(job.came);
            self.backlog.push(job);
        } else {
            job.answer(Ok(Answer::Done(false)));
        }
    }

    fn add_arrivals(&mut self) {
        while let Ok(job) = self.arrivals.try_recv() {
            self.add(job);
        }
    }

    /// Runs for as long as the answer for the `sent` jobs is overdue. It fails their callers, and
    /// those who wait behind them, unless they [wait on](Job::overdue).
    async fn fail_overdue(
        &mut self,
        sent: &mut [Vec<Job>],
        settings: &Checked,
        server_is_at_work: impl Fn() -> bool + Send,
    ) {
        let runtime = &settings.dialer.runtime;
        let timeout = settings.response_timeout.get();
        let unanswered = Error::no_answer("batch", timeout);
        let unsent = unanswered.clone().with_effect(Effect::None);

        loop {
            let began = runtime.now();
            for job in sent.iter_mut().flatten() {
                job.overdue(&unanswered, server_is_at_work());
            }

            runtime.sleep(timeout).await;
            self.add_arrivals();
            self.backlog.fail_overdue(began, &unsent, server_is_at_work());
        }
    }
}

struct Worker<'a> {
    settings: &'a Checked,
    inbox: &'a Inbox,
    jobs: Jobs,
    is_active: watch::Sender<bool>,
    /// The listener's request for a test message.
    test_wanted: &'a Notify,
    long_sweep_wanted: &'a Notify,
    failed_sweeps: sweep::Failures,
    connection: Connection<'a>,
    clock: ServerClock,
    in_quarantine: bool,
    warned_of_ttl: bool,
}

impl Worker<'_> {
    async fn serve(mut self, connected: Option<oneshot::Sender<Result<()>>>) {
        if let Some(caller) = connected {
            // The first call is a sweep, since a process such as the command may end before the
            // next.
            let _caller_may_be_gone = caller.send(self.sweep().await.map(drop));
        }

        while self.serve_until_idle().await.is_continue() {
            self.is_active.send_replace(false);
            self.connection.close();
            let Some(job) = self.jobs.arrivals.recv().await else { break };
            self.jobs.add(job);
            self.is_active.send_replace(true);
        }
        self.connection.close();
    }

    /// Breaks if no more jobs can come.
    async fn serve_until_idle(&mut self) -> ControlFlow<()> {
        let runtime = &self.settings.dialer.runtime;
        let mut sweep_at = runtime.now() + SWEEP_EVERY;
        loop {
            let due = self.jobs.backlog.next_due();
            if due > runtime.now() {
                let waiting = timeout_at(runtime.clock(), due.min(sweep_at), self.wait_for_work());
                waiting.await.unwrap_or(ControlFlow::Continue(()))?;
            }
            if self.jobs.backlog.next_due() <= runtime.now() {
                self.send_jobs().await;
            }
            if self.test_wanted.notified().now_or_never().is_some()
                && let Ok(link) = self.link().await
            {
                self.connection.send_test(link).await;
            }
            // A sweep that leaves something takes turns with the jobs.
            let now = runtime.now();
            if now >= sweep_at && self.sweep().await.unwrap_or(true) {
                sweep_at = runtime.now() + SWEEP_EVERY;
                self.jobs.add_arrivals();
                if self.jobs.activity.is_over(now) && self.jobs.backlog.next_due() == Timestamp::MAX
                {
                    return ControlFlow::Continue(());
                }
            }
        }
    }

    /// Breaks if no more can come. Notices meanwhile if the server closes the connection.
    async fn wait_for_work(&mut self) -> ControlFlow<()> {
        tokio::select! {
            biased;
            () = self.connection.watch() => {}
            job = self.jobs.arrivals.recv() => match job {
                Some(job) => self.jobs.add(job),
                None => return ControlFlow::Break(()),
            },
            () = self.test_wanted.notified() => self.test_wanted.notify_one(),
        }
        ControlFlow::Continue(())
    }

    async fn link(&mut self) -> Result<Link> {
        self.connection.take(self.jobs.activity.holds_leases()).await
    }

    /// Adds the jobs that have come, and those that are worth a short wait.
    async fn gather(&mut self) {
        let clock = self.settings.dialer.runtime.clock();
        let jobs = &mut self.jobs;
        loop {
            jobs.add_arrivals();
            let until = jobs.gathering.waits_until().filter(|_| !jobs.backlog.fills_batch());
            let Some(until) = until else { return };
            let Some(Some(job)) = timeout_at(clock, until, jobs.arrivals.recv()).await else {
                return;
            };
            jobs.add(job);
        }
    }

    async fn send_jobs(&mut self) {
        let link = self.link().await;
        self.gather().await;
        let link = match link {
            Ok(link) => link,
            // All of them, so that nothing piles up while the server is away.
            Err(error) => return self.jobs.backlog.fail(&error),
        };
        let runtime = &self.settings.dialer.runtime;
        let sent = runtime.now();
        let capacity = link.capacity(self.jobs.backlog.renewals());
        let mut batches = self.jobs.backlog.take(capacity, sent);
        if batches.is_empty() {
            return self.connection.put_back(link);
        }
        let part_count = link.part_count();
        let answers = self.call(link, &mut batches).await;
        let now = runtime.now();
        let mut jobs = batches.into_iter().flatten();
        match answers {
            Ok(answers) => {
                self.jobs.gathering.answered(answers.len(), now.since(sent), now);
                for (answer, job) in answers.into_iter().zip(&mut jobs) {
                    self.settle(job, answer, now);
                }
                self.jobs.backlog.put_back(jobs.inspect(|job| self.jobs.unsent.returned(job)));
            }
            Err(error) => {
                let mut failed = jobs.collect();
                if let Some(count) = part_count.filter(|_| is_conflict(&error)) {
                    // The jobs that have sat out earlier conflicts don't wait without a limit.
                    let limit = sent.before(self.settings.response_timeout.get());
                    failed = self.jobs.backlog.parts.split(failed, count);
                    let server_is_at_work = false;
                    self.jobs.backlog.fail_overdue(limit, &error, server_is_at_work);
                }
                for job in failed {
                    self.jobs.activity.sent(&job, None, now);
                    job.answer(Err(error.clone()));
                }
            }
        }
    }

    /// Passes an answer on, or tries again later if the key was busy.
    fn settle(&mut self, job: Job, answer: Answer, now: Timestamp) {
        self.jobs.activity.sent(&job, Some(&answer), now);
        self.jobs.unsent.answered(&job, &answer);
        if job.id.is_some() && matches!(answer, Answer::Granted(_) | Answer::Done(true)) {
            self.connection.note_commit();
        }
        match answer {
            Answer::Busy if now.since(job.came) < self.settings.response_timeout.get() => {
                self.jobs.backlog.postpone(job, now);
            }
            Answer::Busy => job.answer(Err(busy())),
            answer => job.answer(Ok(answer)),
        }
    }

    /// Sweeps once, and says whether that is all for now. It fails only if the connection does.
    async fn sweep(&mut self) -> Result<bool> {
        let link = self.link().await?;
        let sent = self.settings.dialer.runtime.now();
        let when_overdue =
            self.jobs.fail_overdue(&mut [], self.settings, self.connection.work_detector());

        match self.connection.sweep(link, when_overdue).await {
            Ok(reply) => {
                self.failed_sweeps = sweep::Failures::default();
                self.take_note(&reply, sent, None);
                Ok(!sweep::has_left_some(&reply))
            }
            Err(error) if leaves_connection_usable(&error) => {
                self.failed_sweeps.add(&error, self.settings, self.long_sweep_wanted);
                Ok(true)
            }
            Err(error) => Err(error),
        }
    }

    /// One round trip. Returns the answers to the first jobs, as far as the server had time.
    async fn call(&mut self, link: Link, jobs: &mut [Vec<Job>]) -> Result<Vec<Answer>> {
        let runtime = &self.settings.dialer.runtime;
        let batch = |jobs: &Vec<Job>| Batch::new(jobs.iter().map(|job| &job.json));
        let batches: Vec<_> = jobs.iter().map(batch).collect();
        jobs.iter().flatten().for_each(|job| self.jobs.unsent.sending(job));

        let when_overdue =
            self.jobs.fail_overdue(jobs, self.settings, self.connection.work_detector());
        let sent = runtime.now();
        let replies = self.connection.call(link, &batches, when_overdue).await?;
        if let Some(last) = replies.last() {
            self.take_note(last, sent, jobs.iter().flatten().filter_map(|job| job.ttl).max());
        }
        let mut answers = Vec::new();
        for reply in replies {
            reply.messages.iter().flatten().for_each(|message| self.inbox.deliver(message));
            answers.extend(reply.answers);
        }
        for answer in &mut answers {
            if let Answer::Granted(granted) = answer {
                granted.sent = sent;
            }
        }
        Ok(answers)
    }

    /// Reports what a reply says of the server.
    fn take_note(&mut self, reply: &Reply, sent: Timestamp, longest_ttl: Option<u64>) {
        let (runtime, server) = (&self.settings.dialer.runtime, &self.settings.dialer.server);
        self.clock.compare(sent, runtime.clock(), reply.now, &self.inbox.revocations);

        let left = Duration::from_micros(reply.quarantine);
        match (std::mem::replace(&mut self.in_quarantine, !left.is_zero()), self.in_quarantine) {
            (false, true) => {
                observe::backend::quarantine(left);
                observe::warn!(server, ?left, "a standby was promoted: new locks wait");
            }
            (true, true) => observe::backend::quarantine_left(left),
            (true, false) => {
                observe::backend::quarantine_over();
                observe::info!(server, "the server grants new locks again");
            }
            (false, false) => {}
        }

        // With a wait of 0, the operator says that no failover loses anything.
        let too_long = longest_ttl.filter(|ttl| (1..*ttl).contains(&reply.failover_wait));
        if let Some(ttl) = too_long.filter(|_| !self.warned_of_ttl) {
            self.warned_of_ttl = true;
            observe::warn!(
                server,
                ttl = ?Duration::from_micros(ttl),
                failover_wait = ?Duration::from_micros(reply.failover_wait),
                "a ttl is longer than failover_wait: after a failover, two processes can hold its \
                 key. Use a shorter ttl with keep-alive, or UPDATE {} SET failover_wait",
                self.settings.schema.qualified("meta")
            );
        }
    }
}

//! The task that has the connection: it sends what has arrived as one batch, and answers each
//! caller.

use std::{
    future::pending,
    ops::ControlFlow,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{OptionFuture, select},
};
use leasehold::{
    __internal::Patience,
    Error, Result, Timestamp,
    backend::ServerClock,
    observe::{self, backend::Link as Purpose},
    timeout_at,
};
use tokio::sync::{Notify, mpsc, watch};

use super::{
    Link,
    activity::Activity,
    backlog::{Backlog, Job, Priority},
    gathering::Gathering,
    listener::{listen, send_test},
    redial::Redial,
    settings::Checked,
};
use crate::{
    inbox::Inbox,
    preflight,
    protocol::{Answer, Op, Reply},
};

/// How often claims that are over are deleted, unless this process is idle. This also finds a
/// connection that has gone silent.
const SWEEP_EVERY: Duration = Duration::from_secs(5);

pub(super) struct Shared {
    pub(super) settings: Checked,
    pub(super) inbox: Inbox,
    /// Set before the first operation is sent.
    pub(super) was_connected: AtomicBool,
}

/// Runs until all jobs are done and no more can come.
pub(super) async fn run(shared: Arc<Shared>, jobs: mpsc::UnboundedReceiver<Job>) {
    let Shared { settings, inbox, was_connected } = &*shared;
    let (test_wanted, (is_active, while_active)) = (&Notify::new(), watch::channel(true));
    let worker = Worker {
        settings,
        inbox,
        was_connected,
        jobs,
        backlog: Backlog::default(),
        gathering: Gathering::default(),
        activity: Activity::new(settings.dialer.runtime.now()),
        is_active,
        test_wanted,
        patience: Patience::new(settings.response_timeout),
        link: None,
        redial: Redial::new(&settings.dialer, Purpose::Commands),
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
        () = worker.serve() => {}
        () = listening => {}
    }
}

struct Worker<'a> {
    settings: &'a Checked,
    inbox: &'a Inbox,
    was_connected: &'a AtomicBool,
    jobs: mpsc::UnboundedReceiver<Job>,
    backlog: Backlog,
    gathering: Gathering,
    activity: Activity,
    is_active: watch::Sender<bool>,
    /// The listener's request for a test message.
    test_wanted: &'a Notify,
    patience: Patience,
    link: Option<Link>,
    redial: Redial<'a>,
    clock: ServerClock,
    in_quarantine: bool,
    warned_of_ttl: bool,
}

impl Worker<'_> {
    async fn serve(mut self) {
        let runtime = &self.settings.dialer.runtime;
        let mut sweep_at = runtime.now() + SWEEP_EVERY;
        loop {
            if self.backlog.is_empty() {
                let until = if *self.is_active.borrow() { sweep_at } else { Timestamp::MAX };
                let idle = timeout_at(runtime.clock(), until, self.wait_for_work()).await;
                if idle == Some(ControlFlow::Break(())) {
                    break;
                }
            }
            if !*self.is_active.borrow() {
                sweep_at = runtime.now() + SWEEP_EVERY;
            }
            if !self.backlog.is_empty() {
                self.send_batch().await;
            }
            if self.test_wanted.notified().now_or_never().is_some() {
                self.send_test().await;
            }
            // A sweep that leaves something takes turns with the batches.
            let now = runtime.now();
            if now >= sweep_at && *self.is_active.borrow() && self.sweep().await {
                sweep_at = runtime.now() + SWEEP_EVERY;
                let is_over = self.activity.is_over(now);
                self.set_active(!is_over);
            }
        }
        self.link.into_iter().for_each(Link::close);
    }

    /// Breaks if no more can come. Notices meanwhile if the server closes the connection.
    async fn wait_for_work(&mut self) -> ControlFlow<()> {
        loop {
            let connected = self.link.as_mut().map(Link::notification);
            tokio::select! {
                biased;
                Some(message) = OptionFuture::from(connected) => {
                    if message.is_none() {
                        self.link = None;
                    }
                    continue;
                }
                job = self.jobs.recv() => match job {
                    Some(job) => self.add(job),
                    None => return ControlFlow::Break(()),
                },
                () = self.test_wanted.notified() => self.test_wanted.notify_one(),
            }
            return ControlFlow::Continue(());
        }
    }

    fn set_active(&self, is_active: bool) {
        self.is_active.send_if_modified(|was| std::mem::replace(was, is_active) != is_active);
    }

    fn add(&mut self, job: Job) {
        self.gathering.came(job.came);
        self.backlog.push(job);
    }

    /// Adds the jobs that have come, and those that are worth a short wait.
    async fn gather(&mut self) {
        let clock = self.settings.dialer.runtime.clock();
        loop {
            while let Ok(job) = self.jobs.try_recv() {
                self.add(job);
            }
            let until = self.gathering.waits_until().filter(|_| !self.backlog.fills_batch());
            let Some(until) = until else { return };
            let Some(Some(job)) = timeout_at(clock, until, self.jobs.recv()).await else { return };
            self.add(job);
        }
    }

    async fn send_batch(&mut self) {
        let link = self.connection().await;
        self.gather().await;
        let link = match link {
            Ok(link) => link,
            // All of them, so that nothing piles up while the server is away.
            Err(error) => return self.backlog.fail(&error),
        };
        let mut batch = self.backlog.take_batch();
        if batch.is_empty() {
            self.link = Some(link);
            return;
        }
        let runtime = &self.settings.dialer.runtime;
        let sent = runtime.now();
        let (answers, now) = (self.call(link, &mut batch).await, runtime.now());
        for (place, job) in batch.iter().enumerate() {
            if self.activity.sent(job, answers.as_ref().ok().and_then(|it| it.get(place)), now) {
                self.set_active(true);
            }
        }
        match answers {
            Ok(answers) => {
                self.gathering.answered(batch.len(), now.since(sent), now);
                batch.into_iter().zip(answers).for_each(|(job, it)| job.answer(Ok(it)));
            }
            Err(error) => batch.into_iter().for_each(|job| job.answer(Err(error.clone()))),
        }
    }

    /// Sends the listener a message. If none arrives, it asks again.
    async fn send_test(&mut self) {
        let Checked { dialer, response_timeout, .. } = self.settings;
        let Ok(mut link) = self.connection().await else { return };
        let deadline = dialer.runtime.now() + response_timeout.silence();
        let sending = send_test(&mut link, &self.inbox.client);
        if let Some(Ok(())) = timeout_at(dialer.runtime.clock(), deadline, sending).await {
            self.link = Some(link);
        }
    }

    /// Says whether there is nothing more to do for now.
    async fn sweep(&mut self) -> bool {
        let job = Job::new(Priority::Usual, &Op::named("sweep"), None, Timestamp::ORIGIN);
        let (Ok(job), Ok(link)) = (job, self.connection().await) else { return true };
        !matches!(self.call(link, &mut [job]).await.as_deref(), Ok([Answer::Done(false)]))
    }

    /// Takes the connection, or makes one.
    async fn connection(&mut self) -> Result<Link> {
        if let Some(link) = self.link.take() {
            return Ok(link);
        }
        self.redial.pause().await;
        // A schema that is gone later took leases with it: installing it again would hide that.
        let (settings, again) = (self.settings, self.redial.was_connected());
        let install = settings.install && !again;
        let link = settings.dialer.dial(|link| preflight::admit(link, settings, install)).await;
        self.redial.attempted(link.as_ref().err());
        self.was_connected.fetch_or(link.is_ok(), Ordering::SeqCst);
        if link.is_ok() && again {
            self.inbox.revocations.notify_may_have_missed();
        }
        link
    }

    /// One round trip. The connection is kept only if it succeeds: after a failure, the address may
    /// lead to a better server.
    async fn call(&mut self, mut link: Link, batch: &mut [Job]) -> Result<Vec<Answer>> {
        let Checked { dialer, response_timeout, .. } = self.settings;
        let ops: Vec<_> = batch.iter_mut().map(|job| std::mem::take(&mut job.json)).collect();
        let sent = dialer.runtime.now();
        let reply = {
            let asking = pin!(link.run(&self.settings.run, &self.inbox.client, &ops));
            let waiting = pin!(self.patience.wait(dialer.runtime.clock(), asking, || false));
            let overdue = pin!(async {
                self.patience.overdue().await;
                let error = Error::no_answer("batch", response_timeout.get());
                batch.iter_mut().for_each(|job| job.overdue(&error));
                pending().await
            });
            select(waiting, overdue).await.factor_first().0
        };
        let reply = match reply {
            Some(reply) => reply.map(|reply| (reply, link)),
            None => {
                let abandoning = link.abandon(dialer.runtime.clone(), dialer.timeout.get());
                dialer.runtime.spawn(abandoning.boxed());
                Err(Error::no_answer("batch", response_timeout.silence()))
            }
        };
        let (mut reply, link) = reply.inspect_err(|error| self.redial.failed(error))?;
        self.link = Some(link);
        self.redial.works();
        self.take_note(&reply, sent, batch.iter().filter_map(|job| job.ttl).max());
        reply.messages.iter().flatten().for_each(|message| self.inbox.deliver(message));
        for answer in &mut reply.answers {
            if let Answer::Granted(granted) = answer {
                granted.sent = sent;
            }
        }
        Ok(reply.answers)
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

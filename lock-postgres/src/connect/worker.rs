//! The task that has the connection: it sends what has arrived as one batch, and answers each
//! caller.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold::{
    Error, Result, ServerClock, Timestamp,
    observe::{self, backend::Link as Purpose},
    timeout_at,
};
use tokio::sync::{mpsc, oneshot};

use super::{Link, listener::listen, redial::Redial, settings::Checked};
use crate::{
    error::unexpected,
    inbox::Inbox,
    preflight,
    protocol::{Answer, Op, RUN, Reply},
};

/// A batch is full with this many keys. Each takes one of the server's limited number of locks.
pub(crate) const BATCH: usize = 64;

/// How often claims that are over are deleted. This also finds a connection that has gone silent.
const SWEEP_EVERY: Duration = Duration::from_secs(5);

pub(super) struct Shared {
    pub(super) settings: Checked,
    pub(super) inbox: Inbox,
    /// Set before the first operation is sent.
    pub(super) was_connected: AtomicBool,
}

pub(super) struct Job {
    json: String,
    keys: usize,
    ttl: Option<u64>,
    caller: Option<oneshot::Sender<Result<Answer>>>,
}

impl Job {
    pub(super) fn new(
        op: &Op<'_>,
        caller: Option<oneshot::Sender<Result<Answer>>>,
    ) -> serde_json::Result<Self> {
        let keys = op.page.as_ref().map_or(op.keys.len().max(1), |_| BATCH);
        Ok(Self { json: serde_json::to_string(op)?, keys, ttl: op.ttl, caller })
    }

    fn is_wanted(&self) -> bool {
        self.caller.as_ref().is_none_or(|caller| !caller.is_closed())
    }

    fn answer(self, answer: Result<Answer>) {
        let _caller_may_be_gone = self.caller.map(|caller| caller.send(answer));
    }
}

/// Runs until all jobs are done and no more can come.
pub(super) async fn run(shared: Arc<Shared>, jobs: mpsc::UnboundedReceiver<Job>) {
    let Shared { settings, inbox, was_connected } = &*shared;
    let worker = Worker {
        settings,
        inbox,
        was_connected,
        jobs,
        link: None,
        redial: Redial::new(&settings.dialer, Purpose::Commands),
        clock: ServerClock::default(),
        in_quarantine: false,
        warned_of_ttl: false,
    };
    let listening = async {
        match &settings.listener {
            Some(dialer) => listen(dialer, inbox).await,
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
            match timeout_at(runtime.clock(), sweep_at, self.next_job()).await {
                Some(Some(first)) => self.send_batch(first).await,
                Some(None) => break,
                None => {}
            }
            // A sweep that leaves something takes turns with the batches.
            if runtime.now() >= sweep_at && self.sweep().await {
                sweep_at = runtime.now() + SWEEP_EVERY;
            }
        }
        self.link.into_iter().for_each(Link::close);
    }

    /// Waits for a job, and notices meanwhile if the server closes the connection.
    async fn next_job(&mut self) -> Option<Job> {
        while let Some(link) = &mut self.link {
            tokio::select! {
                biased;
                message = link.notification() => if message.is_none() { self.link = None },
                job = self.jobs.recv() => return job,
            }
        }
        self.jobs.recv().await
    }

    async fn send_batch(&mut self, first: Job) {
        let link = match self.connection().await {
            Ok(link) => link,
            Err(error) => {
                // All of them, so that nothing piles up while the server is away.
                first.answer(Err(error.clone()));
                while let Ok(job) = self.jobs.try_recv() {
                    job.answer(Err(error.clone()));
                }
                return;
            }
        };
        let (mut batch, mut keys, mut next) = (Vec::new(), 0, Some(first));
        while let Some(job) = next {
            if job.is_wanted() {
                keys += job.keys;
                batch.push(job);
            }
            next = if keys < BATCH { self.jobs.try_recv().ok() } else { None };
        }
        if batch.is_empty() {
            self.link = Some(link);
            return;
        }
        match self.call(link, &batch).await {
            Ok(answers) => batch.into_iter().zip(answers).for_each(|(job, it)| job.answer(Ok(it))),
            Err(error) => batch.into_iter().for_each(|job| job.answer(Err(error.clone()))),
        }
    }

    /// Says whether there is nothing more to do for now.
    async fn sweep(&mut self) -> bool {
        let (Ok(job), Ok(link)) = (Job::new(&Op::named("sweep"), None), self.connection().await)
        else {
            return true;
        };
        !matches!(self.call(link, &[job]).await.as_deref(), Ok([Answer::Done(false)]))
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
            self.inbox.notify_may_have_missed();
        }
        link
    }

    /// One round trip. The connection is kept only if it succeeds: after a failure, the address may
    /// lead to a better server.
    async fn call(&mut self, mut link: Link, batch: &[Job]) -> Result<Vec<Answer>> {
        let Checked { dialer, response_timeout, .. } = self.settings;
        let ops: Vec<_> = batch.iter().map(|job| job.json.as_str()).collect();
        let parameters = [self.inbox.client.as_str(), &format!("[{}]", ops.join(","))];
        let sent = dialer.runtime.now();
        let asking = link.row(RUN, &parameters);
        let reply = match timeout_at(dialer.runtime.clock(), sent + *response_timeout, asking).await
        {
            Some(row) => row.and_then(|row| read(&row, batch.len())).map(|reply| (reply, link)),
            None => {
                dialer.abandon(link);
                Err(Error::no_answer("batch", *response_timeout))
            }
        };
        let (reply, link) = reply.inspect_err(|error| self.redial.failed(error))?;
        self.link = Some(link);
        self.redial.works();
        self.take_note(&reply, sent, batch.iter().filter_map(|job| job.ttl).max());
        reply.messages.iter().flatten().for_each(|message| self.inbox.deliver(message));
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
                tracing::warn!(server, ?left, "a standby was promoted: new locks wait");
            }
            (true, true) => observe::backend::quarantine_left(left),
            (true, false) => {
                observe::backend::quarantine_over();
                tracing::info!(server, "the server grants new locks again");
            }
            (false, false) => {}
        }

        // With a wait of 0, the operator says that no failover loses anything.
        let too_long = longest_ttl.filter(|ttl| (1..*ttl).contains(&reply.failover_wait));
        if let Some(ttl) = too_long.filter(|_| !self.warned_of_ttl) {
            self.warned_of_ttl = true;
            tracing::warn!(
                server,
                ttl = ?Duration::from_micros(ttl),
                failover_wait = ?Duration::from_micros(reply.failover_wait),
                "a ttl is longer than failover_wait: after a failover, two processes can hold its \
                 key. Use a shorter ttl with keep-alive, or UPDATE leasehold.meta SET failover_wait"
            );
        }
    }
}

fn read(row: &tokio_postgres::Row, answers: usize) -> Result<Reply> {
    let text = row.try_get(0).map_err(|error| unexpected(&error))?;
    let reply: Reply = serde_json::from_str(text).map_err(|error| unexpected(&error))?;
    if reply.answers.len() == answers { Ok(reply) } else { Err(unexpected(&reply.answers)) }
}

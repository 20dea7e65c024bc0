//! The workload: what the simulated clients do, through the public API only.
//!
//! Each process runs a [`Worker`], whose [`Role`] selects its tasks. The tasks record their
//! requests in the log, for the oracle to check.

mod basic;
mod bulk;
mod checks;
mod direct;
mod entry;
mod flaky;
mod flood;
mod handovers;
mod holding;
mod incidents;
mod jobs;
mod multi_key;
mod operator;
mod planned;
mod private;
mod queries;
mod round;
mod single_host_jobs;
mod steady;

use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use leasehold::{Config, Guard, LockRequest, Locker, Semaphore, timeout_at};
use leasehold_redis::FencedRedis;
use leasehold_testkit::harness::Node;

use self::entry::LogEntry;
use crate::{
    client_log::{
        DEFAULT_WAIT, EndReason, Lifetime, Process, RequestOptions, SEMAPHORE_LIMIT, SharedLog,
        Time,
    },
    jobs::JOBS,
    rng::SeededRng,
    share::Share,
    workload_config::{Role, WorkloadConfig},
};

/// How long an idle process waits for its only lock.
const IDLE_WAIT: Duration = Duration::from_secs(2);

const RENEW_TIMEOUT: Duration = Duration::from_millis(400);

/// How many leases a hoarder has.
const HOARDED_LEASES: usize = 140;

/// The state that the tasks of one process share.
struct Worker {
    node: Node,
    locker: Locker,
    store: Option<FencedRedis>,
    process: Process,
    workload: WorkloadConfig,
    log: SharedLog,
    /// When the workload stops taking locks.
    until: Time,
}

/// Runs one process, until it crashes or the workload has ended.
pub(crate) async fn run(
    node: Node,
    seed: u64,
    workload: WorkloadConfig,
    log: SharedLog,
    until: Time,
) {
    let process = Process { client: node.number(), incarnation: node.life() };
    let stream = 1 << 32 | u64::from(process.client) << 16 | u64::from(process.incarnation);
    let mut rng = SeededRng::new(seed, stream);

    let config = log.lock().stores.remove(&process.client);
    let store = config.map(FencedRedis::connect_lazy).transpose().unwrap_or_else(|error| {
        node.fail(error.to_string());
        None
    });
    let locker = node.locker_with(locker_config(&workload));
    let worker = Worker { node, locker, store, process, workload, log, until };
    let lifetime = Lifetime { process, started: worker.now(), ended: Time::MAX };
    worker.log.lock().processes.push(lifetime);

    if worker.role() == Role::Idle && rng.percent(60) {
        worker.lock_free_key(&mut rng, IDLE_WAIT).await;
    }

    let mut tasks = worker.role_tasks(&mut rng);
    worker.add_side_tasks(&tasks, &mut rng);
    while tasks.next().await.is_some() {}

    worker.sleep(until).await;
    if worker.role() != Role::Reader {
        worker.await_recovery(&mut rng).await;
    }
}

type Tasks<'a> = FuturesUnordered<BoxFuture<'a, ()>>;

impl Worker {
    /// The tasks that make up this client's role.
    fn role_tasks(&self, rng: &mut SeededRng) -> Tasks<'_> {
        let mut tasks = Tasks::new();
        match self.role() {
            Role::Planned { .. } => {
                // A restarted process does not repeat the requests of its previous incarnation.
                let Process { client, incarnation } = self.process;
                let requests = self.workload.requests.iter().filter(|request| {
                    request.clients.contains(&client)
                        && (incarnation == 0 || request.at >= self.now())
                });
                tasks.extend(requests.map(|request| self.run_planned(request).boxed()));
            }
            Role::Busy(count) => {
                tasks.extend(
                    (0..count).map(|_| self.run_rounds(rng.split(), &[5, 300, 1_500]).boxed()),
                );
            }
            Role::Sporadic => tasks.push(self.run_rounds(rng.split(), &[4_000, 9_000]).boxed()),
            Role::Direct => tasks.push(self.run_rounds(rng.split(), &[6_000]).boxed()),
            Role::Hasty => tasks.push(self.run_rounds(rng.split(), &[1_000, 4_000]).boxed()),
            Role::Probe => tasks.push(self.probe(rng.split()).boxed()),
            Role::Reader => {
                tasks
                    .push(self.keep_read_lock(rng.duration_below(&[2_000, 2_000, 11_000])).boxed());
            }
            Role::Leader => {
                let keys = 0..self.workload.keys.len();
                tasks.extend(keys.map(|key| self.keep(key, Share::All, self.until).boxed()));
            }
            Role::Hoarder => {
                tasks.extend(
                    (0..HOARDED_LEASES)
                        .map(|_| self.keep_read_lock(rng.duration_below(&[6_000])).boxed()),
                );
            }
            Role::Bulk => tasks.push(self.hold_in_bulk().boxed()),
            Role::Crowd => {
                tasks.push(self.wait_in_a_crowd().boxed());
                tasks.push(self.probe(rng.split()).boxed());
            }
            Role::Collector { from } => {
                tasks.extend(
                    (0..self.workload.keys.len()).map(|key| self.collect(key, from).boxed()),
                );
            }
            Role::Flood { waits } => tasks.push(self.flood(waits).boxed()),
            Role::Host => {
                tasks.extend(JOBS.map(|job| self.host(job, rng.split()).boxed()));
                tasks.push(self.run_single_host_jobs(rng.split()).boxed());
            }
            Role::Survivor { asks } => tasks.push(self.survive_incidents(asks).boxed()),
            Role::Newcomer => tasks.push(self.run_newcomer().boxed()),
            Role::Steady => tasks.push(self.run_steady_load().boxed()),
            Role::Idle => {}
        }
        tasks
    }

    /// Adds the tasks that some clients run alongside their role.
    fn add_side_tasks<'a>(&'a self, tasks: &Tasks<'a>, rng: &mut SeededRng) {
        // Like a leader, a busy client may hold one lease permanently.
        if matches!(self.role(), Role::Busy(_)) && !self.workload.is_simple && rng.percent(40) {
            tasks.push(self.keep_read_lock(rng.duration_below(&[9_000])).boxed());
        }
        if self.workload.revokes
            && self.role().has_locker()
            && (rng.percent(50) || self.process.client == 2)
        {
            tasks.push(self.run_operator(rng.split()).boxed());
        }
        if self.workload.relocks && self.process.client == 2 {
            tasks.push(self.relock(rng.split()).boxed());
        }
        // Few clients observe, since a query also reveals a flush to its process.
        if matches!(self.role(), Role::Busy(_) | Role::Sporadic) && rng.percent(15) {
            tasks.push(self.run_observer(rng.split()).boxed());
        }
    }

    /// The true simulated time, which differs from this client's clock.
    fn now(&self) -> Time {
        Time::from_nanos(self.node.true_time().as_nanos())
    }

    fn role(&self) -> Role {
        self.workload.role(self.process.client)
    }

    /// Sleeps, but not beyond the end of the workload.
    async fn sleep(&self, time: Duration) {
        self.node.runtime().sleep(time.min(self.until.saturating_sub(self.now()))).await;
    }

    async fn sleep_until(&self, time: Time) {
        self.sleep(time.saturating_sub(self.now())).await;
    }

    /// Awaits `future` with a timeout on this client's clock.
    async fn with_timeout<T>(
        &self,
        time: Duration,
        future: impl Future<Output = T> + Send,
    ) -> Option<T> {
        let runtime = self.node.runtime();
        timeout_at(runtime.clock(), runtime.now() + time, future).await
    }

    /// The name of the key with this index.
    fn key(&self, key: usize) -> String {
        self.log.lock().keys[key].name.clone()
    }

    fn request(&self, locker: &Locker, key: usize, share: Share) -> LockRequest {
        match share {
            Share::All => locker.lock(self.key(key)),
            Share::Read => locker.read(self.key(key)),
            Share::Permits(permits) => self.semaphore(locker, &self.key(key)).permits(permits),
        }
    }

    fn semaphore(&self, locker: &Locker, name: &str) -> Semaphore {
        let semaphore = locker.semaphore(name, SEMAPHORE_LIMIT);
        if self.workload.is_resizable { semaphore.resizable() } else { semaphore }
    }

    /// Makes a request and logs it. Returns `None` if it fails, or is cancelled after `timeout`.
    async fn acquire(
        &self,
        request: LockRequest,
        key: usize,
        options: RequestOptions,
        timeout: Duration,
    ) -> Option<(LogEntry<'_>, Guard)> {
        let entry = self.log_request(&[key], options);
        let request = with_options(request, options).label(entry.request.to_string());
        let guard = entry.record_acquire(self.with_timeout(timeout, request.acquire()).await?)?;
        Some((entry, guard))
    }

    /// Acquires a key, and drops its guard when `work` is done.
    async fn hold_during(
        &self,
        key: usize,
        options: RequestOptions,
        work: impl Future<Output = ()> + Send,
    ) {
        let request = self.request(&self.locker, key, options.share);
        if let Some((entry, _guard)) = self.acquire(request, key, options, self.until * 3).await {
            work.await;
            entry.end(EndReason::Done);
        }
    }

    fn log_request(&self, keys: &[usize], options: RequestOptions) -> LogEntry<'_> {
        let request = self.log.lock().record_request(keys, self.process, options, self.now());
        LogEntry { worker: self, request }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        for lifetime in &mut self.log.lock().processes {
            if lifetime.process == self.process {
                lifetime.ended = self.now();
            }
        }
    }
}

#[expect(clippy::expect_used, reason = "the value is a constant")]
fn locker_config(workload: &WorkloadConfig) -> Config {
    if !workload.has_renew_timeout {
        return Config::default();
    }
    Config::builder()
        .renew_timeout(RENEW_TIMEOUT)
        .build()
        .expect("the timeout is within its bounds")
}

/// Sets the wait, TTL and renewal of a request. A default wait is left unset, to test the default.
fn with_options(mut request: LockRequest, options: RequestOptions) -> LockRequest {
    let runs_once = options.share == Share::All && !options.min_hold.is_zero() && !options.resumes;
    let default_wait = if runs_once { Duration::ZERO } else { DEFAULT_WAIT };
    if options.wait != default_wait {
        request = request.wait(options.wait);
    }

    let request = request.ttl(options.ttl);
    if options.renews { request.keep_alive() } else { request.without_keep_alive() }
}

//! Recipe: partitions that are spread evenly over the live workers.
//!
//! A common mistake is to find the workers with `list`, and to assign partitions by remainder. On
//! Redis, `list` scans the whole database, and nearly every partition moves whenever a worker joins
//! or leaves. A worker that registers only once is also left out after it loses that lease.
//!
//! In this example, each worker holds a read lock on one key, so `inspect` lists them all. From its
//! rank there, a worker knows how many partitions it should have. It gives up any beyond that
//! number, and locks free ones until it has enough, so no other partition moves. Every round
//! repairs whatever is missing, which covers outages, lost leases and failed work. A crashed
//! worker's partitions move once its leases have expired.
//!
//! Only a partition's lock keeps two workers apart, so they may disagree about the membership. As
//! with any lease, a write can arrive after the next holder has begun: fence the work.
//!
//! Copy [`Worker`], and pass it your own function in place of [`consume`].
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_partitions
//! ```

mod common;
#[path = "common/outage.rs"]
mod outage;

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use common::{BoxError, Environment, ensure, locked, wait_until};
use leasehold::{
    Guard, Lease, Locker, Runtime,
    fenced::{FencedAccess, FencedStore},
};
use outage::Outage;
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

const MEMBERS_KEY: &str = "workers";
const PARTITIONS: usize = 14;
/// The pause between rounds. About a second suits production.
const REBALANCE_INTERVAL: Duration = Duration::from_millis(50);

fn main() -> ExitCode {
    common::run(recipe)
}

/// Runs `work` on this process's share of the partitions.
///
/// The work gets a token, and must return soon after that is cancelled. It keeps its partition
/// until then, so give its calls a timeout. If it ends earlier, the partition is started again.
struct Worker<W> {
    locker: Locker,
    work: W,
    membership: Option<Guard>,
    /// Each partition's token is cancelled to give it up, and when its work has ended.
    owned: BTreeMap<usize, CancellationToken>,
    tasks: JoinSet<Result<(), BoxError>>,
}

impl<W, F> Worker<W>
where
    W: Fn(usize, Lease, CancellationToken) -> F + Send,
    F: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    fn new(locker: Locker, work: W) -> Self {
        Self { locker, work, membership: None, owned: BTreeMap::new(), tasks: JoinSet::new() }
    }

    /// Works until `stop` is cancelled, and then waits for the work to return.
    ///
    /// A permanent error, or dropping this future, cancels the work and frees the partitions.
    async fn run(mut self, stop: CancellationToken) -> leasehold::Result<()> {
        while !stop.is_cancelled() {
            self.forget_ended();
            match self.rebalance(&stop).await {
                Err(error) if error.is_retryable() => tracing::warn!(%error, "can't rebalance"),
                result => result?,
            }
            stop.run_until_cancelled(self.locker.runtime().sleep(REBALANCE_INTERVAL)).await;
        }

        self.membership = None;
        while let Some(ended) = self.tasks.join_next().await {
            log_failure(ended);
        }
        Ok(())
    }

    fn forget_ended(&mut self) {
        self.owned.retain(|_, quit| !quit.is_cancelled());
        while let Some(ended) = self.tasks.try_join_next() {
            log_failure(ended);
        }
    }

    async fn rebalance(&mut self, stop: &CancellationToken) -> leasehold::Result<()> {
        let Some(share) = self.share().await? else { return Ok(()) };

        while self.owned.len() > share
            && let Some((_, quit)) = self.owned.pop_last()
        {
            quit.cancel();
        }

        for partition in 0..PARTITIONS {
            if self.owned.len() < share
                && !self.owned.contains_key(&partition)
                && let Some(guard) = self.locker.try_acquire(partition_key(partition)).await?
            {
                self.start(partition, guard, stop.child_token());
            }
        }
        Ok(())
    }

    /// Joins the workers if necessary, and returns how many partitions this one should have, or
    /// `None` if the server does not list it.
    async fn share(&mut self) -> leasehold::Result<Option<usize>> {
        let token = match &self.membership {
            Some(membership) if membership.is_valid() => membership.token(),
            _ => self.membership.insert(self.locker.read(MEMBERS_KEY).fail_fast().await?).token(),
        };

        // The oldest workers get the remainder. A join therefore never raises another worker's
        // share, and a departure never lowers one.
        let members = self.locker.inspect(MEMBERS_KEY).await?.leases;
        let rank = members.iter().position(|member| member.token == token);
        Ok(rank.map(|rank| PARTITIONS.saturating_sub(rank).div_ceil(members.len())))
    }

    fn start(&mut self, partition: usize, guard: Guard, quit: CancellationToken) {
        let work = (self.work)(partition, guard.lease().clone(), quit.clone());
        self.owned.insert(partition, quit.clone());
        self.tasks.spawn(async move {
            let _cancel_when_ended = quit.drop_guard();
            tokio::select! {
                biased;
                loss = guard.lost() => Err(leasehold::Error::from(loss).into()),
                result = work => result,
            }
        });
    }
}

fn partition_key(partition: usize) -> String {
    format!("partition:{partition}")
}

fn log_failure(ended: Result<Result<(), BoxError>, JoinError>) {
    if let Err(error) = ended.unwrap_or_else(|panic| Err(panic.into())) {
        tracing::warn!(%error, "a partition's work failed");
    }
}

/// Advances a partition's offset, with a fence on every read and write.
async fn consume(
    store: &dyn FencedStore,
    lease: &Lease,
    quit: &CancellationToken,
    on_commit: impl Fn(u64) + Send,
) -> Result<(), BoxError> {
    let name = lease.key().as_str();
    while !quit.is_cancelled() {
        let stored = store.read(name, lease.fence()).await?.or_lost()?;
        let offset: u64 = stored.map_or(Ok(0), |bytes| String::from_utf8_lossy(&bytes).parse())?;

        Runtime::tokio().sleep(BATCH_TIME).await;
        store.write(name, lease.fence(), (offset + 1).to_string().as_bytes()).await?.or_lost()?;
        on_commit(offset);
    }
    Ok(())
}

// The rest of this file checks the recipe.

const BATCH_TIME: Duration = Duration::from_millis(20);

/// One worker's time on one partition.
struct Turn {
    worker: &'static str,
    partition: usize,
    lease: Lease,
    /// The work holds the only strong reference.
    work: Weak<()>,
    /// Whether other work on the partition was running when this turn began.
    overlaps: bool,
    commits: Vec<u64>,
}

impl Turn {
    fn is_running(&self) -> bool {
        self.work.strong_count() > 0
    }
}

struct Fleet {
    store: Arc<dyn FencedStore>,
    turns: Arc<Mutex<Vec<Turn>>>,
    workers: BTreeMap<&'static str, (CancellationToken, JoinHandle<leasehold::Result<()>>)>,
    /// How many turns had begun when the fleet last settled.
    settled_turns: usize,
}

impl Fleet {
    fn start(&mut self, worker: &'static str, locker: Locker) {
        let store = Arc::clone(&self.store);
        let turns = Arc::clone(&self.turns);
        let work = move |partition, lease: Lease, quit| {
            let store = Arc::clone(&store);
            let turns = Arc::clone(&turns);
            async move {
                let running = Arc::new(());
                let index = {
                    let mut turns = locked(&turns);
                    let overlaps =
                        turns.iter().any(|turn| turn.partition == partition && turn.is_running());
                    let work = Arc::downgrade(&running);
                    let lease = lease.clone();
                    turns.push(Turn { worker, partition, lease, work, overlaps, commits: vec![] });
                    turns.len() - 1
                };
                let on_commit = |offset| locked(&turns)[index].commits.push(offset);
                consume(&*store, &lease, &quit, on_commit).await
            }
        };

        let stop = CancellationToken::new();
        let task = tokio::spawn(Worker::new(locker, work).run(stop.clone()));
        self.workers.insert(worker, (stop, task));
    }

    async fn stop(&mut self, worker: &str) -> Result<(), BoxError> {
        let (stop, task) = self.workers.remove(worker).ok_or("no such worker")?;
        stop.cancel();
        Ok(task.await??)
    }

    fn abort(&mut self, worker: &str) {
        if let Some((_, task)) = self.workers.remove(worker) {
            task.abort();
        }
    }

    fn load(&self, worker: &str) -> usize {
        locked(&self.turns).iter().filter(|turn| turn.worker == worker && turn.is_running()).count()
    }

    /// Whether every partition makes progress on one live worker, and the loads are even.
    fn is_settled(&self) -> bool {
        let turns = locked(&self.turns);
        let running: Vec<_> = turns.iter().filter(|turn| turn.is_running()).collect();
        let partitions: BTreeSet<_> = running.iter().map(|turn| turn.partition).collect();
        let is_even = |worker: &&str| {
            let load = running.iter().filter(|turn| turn.worker == *worker).count();
            (PARTITIONS / self.workers.len()..=PARTITIONS.div_ceil(self.workers.len()))
                .contains(&load)
        };

        (running.len(), partitions.len()) == (PARTITIONS, PARTITIONS)
            && running.iter().all(|turn| self.workers.contains_key(turn.worker))
            && running.iter().all(|turn| !turn.commits.is_empty())
            && self.workers.keys().all(is_even)
    }

    /// Waits until partitions have been started and the fleet has settled, and returns how many.
    async fn settle(&mut self) -> Result<usize, BoxError> {
        let started = || locked(&self.turns).len() - self.settled_turns;
        wait_until("the partitions are spread", async || Ok(started() > 0 && self.is_settled()))
            .await?;

        let started = started();
        self.settled_turns += started;
        Ok(started)
    }

    /// Adds a worker, and checks that only its share moves.
    async fn join(&mut self, env: &Environment, worker: &'static str) -> Result<(), BoxError> {
        self.start(worker, env.locker(worker).await?);
        self.expect_moves(PARTITIONS / self.workers.len()).await
    }

    async fn expect_moves(&mut self, expected: usize) -> Result<(), BoxError> {
        let moves = self.settle().await?;
        ensure(moves == expected, format_args!("{moves} partitions moved instead of {expected}"))
    }
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let admin = env.locker("admin").await?;
    let mut fleet = Fleet {
        store: env.store().await?,
        turns: Arc::default(),
        workers: BTreeMap::new(),
        settled_turns: 0,
    };

    // The first worker starts while the server is unreachable. Its backend has no `list` either.
    let outage = Arc::new(Outage::new(env.backend().await?, Arc::new(AtomicBool::new(true))));
    fleet.start("a", env.locker_on(Arc::<Outage>::clone(&outage), "a")?);
    wait_until("the worker retries", async || Ok(outage.failures.load(Ordering::SeqCst) >= 3))
        .await?;
    outage.is_down.store(false, Ordering::SeqCst);
    fleet.expect_moves(PARTITIONS).await?;

    for worker in ["b", "c", "d"] {
        fleet.join(env, worker).await?;
    }

    // When a worker stops, only its partitions move. So far, no work has overlapped.
    let load = fleet.load("a");
    fleet.stop("a").await?;
    fleet.expect_moves(load).await?;
    ensure(!locked(&fleet.turns).iter().any(|turn| turn.overlaps), "a handover overlapped")?;

    // The same holds for a worker that is cancelled.
    let load = fleet.load("b");
    fleet.abort("b");
    fleet.expect_moves(load).await?;

    // A partition whose lease is lost starts again.
    admin.revoke(partition_key(0)).await?;
    fleet.expect_moves(1).await?;

    // Workers that lose their membership rejoin, and make room for the next one. More than its
    // share may move, since the first to rejoin has seen only itself.
    admin.revoke(MEMBERS_KEY).await?;
    wait_until("the workers have rejoined", async || {
        Ok(admin.inspect(MEMBERS_KEY).await?.leases.len() == fleet.workers.len())
    })
    .await?;
    fleet.start("e", env.locker("e").await?);
    fleet.settle().await?;

    let late_writes = expect_late_writes_refused(&fleet).await?;
    for worker in ["c", "d", "e"] {
        fleet.stop(worker).await?;
    }

    let mut batches = BTreeSet::new();
    for turn in &*locked(&fleet.turns) {
        for offset in &turn.commits {
            ensure(batches.insert((turn.partition, *offset)), "a batch was committed twice")?;
        }
    }

    Ok(format!(
        "{PARTITIONS} partitions stayed evenly spread with {} moves or restarts; {} batches were \
         committed once each, and {late_writes} late writes were refused",
        fleet.settled_turns - PARTITIONS,
        batches.len()
    ))
}

/// Sends a write for each turn that has ended, as a slow network could. Returns their number.
async fn expect_late_writes_refused(fleet: &Fleet) -> Result<usize, BoxError> {
    let ended: Vec<_> = locked(&fleet.turns)
        .iter()
        .filter(|turn| !turn.is_running())
        .map(|turn| turn.lease.clone())
        .collect();

    for lease in &ended {
        let write = fleet.store.write(lease.key().as_str(), lease.fence(), b"0").await?;
        ensure(matches!(write, FencedAccess::Stale(_)), "a late write was accepted")?;
    }
    Ok(ended.len())
}

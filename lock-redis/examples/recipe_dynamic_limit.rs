//! Recipe: a concurrency limit that changes at run time, such as a tenant's number of exports.
//!
//! A common mistake is to pass the current limit to a `resizable()` semaphore. Its permits keep the
//! share that they had under their own limit, so a raised limit can admit nobody, and a lowered one
//! can admit too many.
//!
//! In this example, each running export holds a read lock as its slot. A second lock admits one
//! caller at a time, who compares the number of slots with the limit. A new limit applies to every
//! request that begins after the change, and may be 0. Exports that are already running continue.
//!
//! A caller is refused if the limit is reached, and does not wait for a slot. Admissions to one key
//! take turns for a few round trips each, so prefer a semaphore for very short work.
//!
//! Copy [`try_run`] and the two functions below it.
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_dynamic_limit
//! ```

mod common;

use std::{future::pending, process::ExitCode, sync::Arc, time::Duration};

use common::{BoxError, Database, Environment, ensure, simulate_work, wait_until};
use futures::future::try_join_all;
use leasehold::{Effect, Error, ErrorKind, Guard, Locker};
use tokio::{sync::watch, task::JoinSet};

/// How long a crash during an admission blocks the others. It is below their `wait` of 10 s.
const ADMISSION_TTL: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    common::run(recipe)
}

/// Runs `work` in a slot of `key`, or returns `None` if as many are in use as `limit` returns.
///
/// Dropping this future frees the slot. If the slot is lost, the work is cancelled as soon as this
/// process notices, and can exceed the limit until then.
async fn try_run<T: Send, L: Future<Output = Result<u64, BoxError>> + Send>(
    locker: &Locker,
    key: &str,
    limit: impl Fn() -> L + Send + Sync,
    work: impl Future<Output = T> + Send,
) -> Result<Option<T>, BoxError> {
    let Some(slot) = admit(locker, key, limit).await? else { return Ok(None) };

    let output = tokio::select! {
        biased;
        loss = slot.lost() => return Err(Error::from(loss).into()),
        output = work => output,
    };
    slot.finish().await?;
    Ok(Some(output))
}

async fn admit<L: Future<Output = Result<u64, BoxError>> + Send>(
    locker: &Locker,
    key: &str,
    limit: impl Fn() -> L + Send + Sync,
) -> Result<Option<Guard>, BoxError> {
    // While the limit is reached, callers are refused without queuing.
    if slots_in_use(locker, key).await? >= limit().await? {
        return Ok(None);
    }

    // If the admission's lease is lost, the count may be stale. `with` then drops the slot.
    let admission = locker.lock(format!("{key}:admission")).ttl(ADMISSION_TTL);
    let take_slot = async |_lease| {
        if slots_in_use(locker, key).await? >= limit().await? {
            return Ok(None);
        }
        Ok(Some(locker.read(key).await?))
    };
    admission.with(take_slot).await?
}

async fn slots_in_use(locker: &Locker, key: &str) -> leasehold::Result<u64> {
    let summary = locker.summary(key).await?;
    if !summary.quarantine.is_zero() {
        let message = "the server is recovering, and may lack some slots";
        return Err(Error::new(ErrorKind::Unavailable, Effect::None, message));
    }
    Ok(summary.permits)
}

// The rest of this file checks the recipe.

const KEY: &str = "exports:acme";
const TENANT: usize = 0;
const PROCESSES: usize = 3;
const CALLERS: usize = 30;

async fn read_limit(database: &Database) -> Result<u64, BoxError> {
    let limits = database.read("limits").await?;
    Ok(u64::try_from(limits.get(&TENANT).copied().unwrap_or(0))?)
}

fn is_lease_lost<T>(result: &Result<T, BoxError>) -> bool {
    result.as_ref().is_err_and(|error| error.downcast_ref().is_some_and(Error::is_lease_lost))
}

/// A service whose exports run until they are cancelled.
struct Service {
    processes: Vec<Locker>,
    admin: Locker,
    database: Arc<Database>,
    requests: JoinSet<Result<Option<()>, BoxError>>,
    /// Each running export holds a clone.
    exports: Arc<()>,
}

impl Service {
    fn running(&self) -> usize {
        Arc::strong_count(&self.exports) - 1
    }

    async fn set_limit(&self, limit: i64) -> Result<(), BoxError> {
        self.database.write("limits", TENANT, limit).await
    }

    /// Sends concurrent requests, and checks how many exports run once the others are refused.
    async fn expect_running_after_burst(&mut self, expected: usize) -> Result<usize, BoxError> {
        for locker in self.processes.iter().cycle().take(CALLERS) {
            let locker = locker.clone();
            let database = Arc::clone(&self.database);
            let exports = Arc::downgrade(&self.exports);
            let export = async move {
                let _running = exports.upgrade();
                pending::<()>().await;
            };
            self.requests.spawn(async move {
                try_run(&locker, KEY, || read_limit(&database), export).await
            });
        }

        wait_until("each request is running or refused", async || {
            while let Some(refused) = self.requests.try_join_next() {
                refused??;
            }
            Ok(self.requests.len() == self.running())
        })
        .await?;

        let running = self.running();
        ensure(running == expected, format_args!("{running} exports instead of {expected}"))?;
        Ok(running)
    }

    async fn wait_for_free_slots(&self) -> Result<(), BoxError> {
        wait_until("all slots are free", async || Ok(slots_in_use(&self.admin, KEY).await? == 0))
            .await
    }
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let mut service = Service {
        processes: Vec::new(),
        admin: env.locker("admin").await?,
        database: Arc::clone(&env.database),
        requests: JoinSet::new(),
        exports: Arc::default(),
    };
    for number in 0..PROCESSES {
        service.processes.push(env.locker(&format!("web-{number}")).await?);
    }

    // Each limit applies at once, and a lower one leaves the running exports alone.
    let mut history = Vec::new();
    for (limit, expected) in [(0, 0), (1, 1), (10, 10), (100, 40), (3, 40), (41, 41), (0, 41)] {
        service.set_limit(limit).await?;
        history.push((limit, service.expect_running_after_burst(expected).await?));
    }

    // Cancelled exports free their slots.
    service.requests.shutdown().await;
    service.wait_for_free_slots().await?;
    service.set_limit(3).await?;
    service.expect_running_after_burst(3).await?;

    // Exports that lose their slots stop, and others can start.
    service.admin.revoke(KEY).await?;
    while let Some(result) = service.requests.join_next().await {
        ensure(is_lease_lost(&result?), "an export outlasted its slot")?;
    }
    service.expect_running_after_burst(3).await?;

    service.requests.shutdown().await;
    service.wait_for_free_slots().await?;
    constant_retries(&service).await?;
    lost_admission(&mut service).await?;

    Ok(format!("bursts of {CALLERS} callers gave (limit, running) = {history:?}"))
}

/// Every caller retries until it has run. The refused ones must not keep a free slot from others.
async fn constant_retries(service: &Service) -> Result<(), BoxError> {
    let callers = service.processes.iter().cycle().take(CALLERS).map(async |locker| {
        let export = async || {
            let _running = Arc::clone(&service.exports);
            let running = service.running();
            simulate_work(locker, 5).await;
            running
        };

        loop {
            match try_run(locker, KEY, || read_limit(&service.database), export()).await? {
                Some(running) => break ensure(running <= 3, format_args!("{running} exports ran")),
                None => simulate_work(locker, 1).await,
            }
        }
    });
    try_join_all(callers).await.map(drop)
}

/// A caller counts the slots, and loses the admission lock while others take all of them.
async fn lost_admission(service: &mut Service) -> Result<(), BoxError> {
    let locker = service.processes[0].clone();
    let admission = format!("{KEY}:admission");
    let (resume, is_resumed) = watch::channel(false);
    let (stall, mut is_stalled) = watch::channel(false);

    let slow_limit = || async {
        if locker.is_locked(&admission).await? {
            stall.send_replace(true);
            is_resumed.clone().wait_for(|is_resumed| *is_resumed).await?;
        }
        Ok(3)
    };
    let overtake = async {
        is_stalled.wait_for(|is_stalled| *is_stalled).await?;
        service.admin.revoke(&admission).await?;
        let overtaken = service.expect_running_after_burst(3).await;
        resume.send_replace(true);
        overtaken
    };

    let (late, overtaken) = tokio::join!(try_run(&locker, KEY, slow_limit, async {}), overtake);
    overtaken?;
    ensure(is_lease_lost(&late), format_args!("a caller with a stale count got {late:?}"))?;
    wait_until("its slot is free", async || Ok(slots_in_use(&locker, KEY).await? == 3)).await
}

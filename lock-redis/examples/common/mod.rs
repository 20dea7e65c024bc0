//! Shared code for the recipes: argument parsing, lockers, storage and the result line.
#![allow(dead_code, reason = "each recipe uses a part of it")]

mod database;

use std::{
    error::Error,
    fmt::Display,
    io::{self, Write},
    process::ExitCode,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use clap::Parser;
use leasehold::{Config, LockBackend, Locker, Runtime, fenced::FencedStore, timeout_at};
use leasehold_memory::{FencedMemory, MemoryBackend};
use leasehold_redis::{FencedRedis, RedisBackend, RedisConfig};

pub(crate) use self::database::Database;

/// How long a recipe may take; each ends within seconds.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long [`wait_until`] waits.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

/// Runs in memory unless told otherwise; its last line says how it went.
///
/// Exit status: 0 if what the recipe promises held, 1 if not, 2 if it could not be run.
#[derive(Debug, Parser)]
struct Args {
    /// Take the locks on this Redis or Valkey: redis://[user:password@]host:port[/db]
    #[arg(long, value_name = "URL")]
    redis: Option<String>,
}

/// A recipe's lock server and database. Each of its lockers represents a process.
pub(crate) struct Environment {
    server: Server,
    pub(crate) database: Arc<Database>,
    runtime: Runtime,
    lockers: Mutex<Vec<Locker>>,
}

enum Server {
    Memory(Arc<MemoryBackend>),
    Redis(Box<RedisConfig>),
}

impl Environment {
    async fn open(args: Args) -> Result<Self, BoxError> {
        let runtime = Runtime::tokio();
        let (server, database) = match args.redis {
            None => {
                let backend = Arc::new(MemoryBackend::with_runtime(runtime.clone()));
                (Server::Memory(backend), Database::Memory(Mutex::default()))
            }
            Some(url) => {
                // The prefix is random, so that two runs share no key.
                let prefix = format!("recipe:{}", runtime.lease_id().expose_hex());
                let config = RedisBackend::builder(&url).prefix(&prefix);
                config.clone().connect().await?;
                (Server::Redis(Box::new(config)), Database::connect(&url, &prefix).await?)
            }
        };

        Ok(Self { server, database: Arc::new(database), runtime, lockers: Mutex::default() })
    }

    /// Opens a new connection to the lock server.
    pub(crate) async fn backend(&self) -> Result<Arc<dyn LockBackend>, BoxError> {
        Ok(match &self.server {
            Server::Memory(backend) => Arc::<MemoryBackend>::clone(backend),
            Server::Redis(config) => Arc::new(RedisConfig::clone(config).connect().await?),
        })
    }

    /// A locker for a process of this name.
    pub(crate) async fn locker(&self, name: &str) -> Result<Locker, BoxError> {
        self.locker_on(self.backend().await?, name)
    }

    /// A locker for a process of this name, on this backend.
    pub(crate) fn locker_on(
        &self,
        backend: Arc<dyn LockBackend>,
        name: &str,
    ) -> Result<Locker, BoxError> {
        let locker = Locker::from_arc(backend, Config::builder().label(name).build()?);
        locked(&self.lockers).push(locker.clone());
        Ok(locker)
    }

    /// A fenced store, which rejects stale holders.
    pub(crate) async fn store(&self) -> Result<Arc<dyn FencedStore>, BoxError> {
        Ok(match &self.server {
            Server::Memory(_) => Arc::new(FencedMemory::new()),
            Server::Redis(config) => {
                Arc::new(FencedRedis::connect(RedisConfig::clone(config)).await?)
            }
        })
    }

    async fn close(self) {
        let lockers = std::mem::take(&mut *locked(&self.lockers));
        for locker in lockers {
            let _remaining_leases_expire = locker.shutdown(Duration::from_secs(5)).await;
        }
    }
}

/// Runs a recipe, and prints its result as the last line.
pub(crate) fn run(recipe: impl AsyncFnOnce(&Environment) -> Result<String, BoxError>) -> ExitCode {
    let args = Args::parse();
    let executor = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(executor) => executor,
        Err(error) => return print_result(2, format_args!("could not be run: {error}")),
    };

    executor.block_on(async {
        let env = match Environment::open(args).await {
            Ok(env) => env,
            Err(error) => return print_result(2, format_args!("could not be run: {error}")),
        };

        let deadline = env.runtime.now() + TIMEOUT;
        let outcome = timeout_at(env.runtime.clock(), deadline, recipe(&env)).await;
        let outcome = outcome.unwrap_or_else(|| Err(format!("no end within {TIMEOUT:?}").into()));
        env.close().await;

        match outcome {
            Ok(summary) => print_result(0, format_args!("ok: {summary}")),
            Err(error) => print_result(1, format_args!("failed: {error}")),
        }
    })
}

fn print_result(status: u8, line: impl Display) -> ExitCode {
    let _stdout_may_be_closed = writeln!(io::stdout(), "{line}");
    ExitCode::from(status)
}

/// Sleeps in place of real work.
pub(crate) async fn simulate_work(locker: &Locker, millis: u64) {
    locker.runtime().sleep(Duration::from_millis(millis)).await;
}

/// Polls `condition` until it holds, and fails if that takes too long.
pub(crate) async fn wait_until(
    what: &str,
    mut condition: impl AsyncFnMut() -> Result<bool, BoxError>,
) -> Result<(), BoxError> {
    let runtime = Runtime::tokio();
    let deadline = runtime.now() + STEP_TIMEOUT;
    while !condition().await? {
        ensure(runtime.now() < deadline, format_args!("timed out waiting until {what}"))?;
        runtime.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Fails with `message` unless an invariant of the recipe holds.
pub(crate) fn ensure(condition: bool, message: impl Display) -> Result<(), BoxError> {
    if condition { Ok(()) } else { Err(message.to_string().into()) }
}

/// Locks a mutex of this process, even if it is poisoned.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

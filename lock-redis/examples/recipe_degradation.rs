//! Recipe: graceful degradation while the lock server is unreachable.
//!
//! A common mistake is to fall back to working without the lock, sometimes inside a decorator. In
//! an outage, every process takes that fallback at once. Treating the outage as contention is also
//! wrong: every process skips the work, assuming that another one does it.
//!
//! | Operation | During an outage |
//! |---|---|
//! | Writes | Fail closed, and never run without the lock. The error tells the caller to retry, and whether the write may have happened. |
//! | Reads | Return the last known value, flagged as stale. |
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_degradation
//! ```

mod common;
#[path = "common/outage.rs"]
mod outage;

use std::{
    fmt,
    process::ExitCode,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use common::{BoxError, Environment, ensure, locked};
use leasehold::{Effect, Error, Locker, with_lock};
use outage::Outage;

fn main() -> ExitCode {
    common::run(recipe)
}

/// The error that the caller of a change gets.
#[derive(Debug)]
enum ChangeError {
    /// Try again later. With `Effect::Unknown`, first check whether the change was made.
    Later(Effect),
    /// Another process is changing the price.
    Busy,
    /// A retry would fail too.
    Failed(Error),
}

impl fmt::Display for ChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Later(Effect::None) => f.write_str("nothing was changed: come again later"),
            Self::Later(Effect::Unknown) => f.write_str("it may have been changed: look first"),
            Self::Busy => f.write_str("somebody else is changing it"),
            Self::Failed(error) => write!(f, "it can't be changed: {error}"),
        }
    }
}

impl std::error::Error for ChangeError {}

impl From<Error> for ChangeError {
    fn from(error: Error) -> Self {
        if error.is_contended() {
            Self::Busy
        } else if error.is_lease_lost() {
            // Even if the failed call had no effect, earlier steps of the change remain.
            Self::Later(Effect::Unknown)
        } else if error.is_retryable() {
            Self::Later(error.effect())
        } else {
            Self::Failed(error)
        }
    }
}

/// The result of a read.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Price {
    cents: u32,
    /// Whether the price may have changed since it was cached.
    stale: bool,
}

struct Prices {
    locker: Locker,
    is_down: Arc<AtomicBool>,
    cents: AtomicU32,
    last_known: Mutex<Option<u32>>,
    /// How often the body of `change` has run, and how often without a valid lease.
    body_runs: AtomicU32,
    without_lock: AtomicU32,
}

impl Prices {
    #[with_lock(locker = self.locker, key = "price:umbrella", ttl = "10s", wait = "1s", keep_alive, lease = lease)]
    async fn change(&self, cents: u32) -> Result<(), ChangeError> {
        self.body_runs.fetch_add(1, Ordering::SeqCst);
        if self.is_down.load(Ordering::SeqCst) || !lease.is_valid() {
            self.without_lock.fetch_add(1, Ordering::SeqCst);
        }
        self.cents.store(cents, Ordering::SeqCst);
        Ok(())
    }

    /// Reads under the lock if possible. During an outage, returns the last known price as stale.
    async fn read(&self) -> Result<Price, Error> {
        let request = self.locker.lock("price:umbrella").wait(Duration::from_secs(1));
        match request.with(async |_lease| self.cents.load(Ordering::SeqCst)).await {
            Ok(cents) => {
                *locked(&self.last_known) = Some(cents);
                Ok(Price { cents, stale: false })
            }
            Err(error) => match *locked(&self.last_known) {
                Some(cents) if error.is_retryable() => Ok(Price { cents, stale: true }),
                _ => Err(error),
            },
        }
    }
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let is_down = Arc::new(AtomicBool::new(false));
    let backend = Outage::new(env.backend().await?, Arc::clone(&is_down));
    let prices = Prices {
        locker: env.locker_on(Arc::new(backend), "shop")?,
        is_down: Arc::clone(&is_down),
        cents: AtomicU32::new(0),
        last_known: Mutex::default(),
        body_runs: AtomicU32::new(0),
        without_lock: AtomicU32::new(0),
    };

    prices.change(900).await?;
    let fresh = prices.read().await?;
    ensure(fresh == Price { cents: 900, stale: false }, format_args!("{fresh:?}"))?;

    is_down.store(true, Ordering::SeqCst);
    let mut rejected = 0;
    for cents in 901..911 {
        let outcome = prices.change(cents).await;
        let is_rejected = matches!(outcome, Err(ChangeError::Later(Effect::None)));
        ensure(is_rejected, format_args!("a change during the outage: {outcome:?}"))?;
        rejected += 1;
    }
    let cached = prices.read().await?;
    ensure(cached == Price { cents: 900, stale: true }, format_args!("{cached:?}"))?;

    is_down.store(false, Ordering::SeqCst);
    prices.change(950).await?;
    let fresh = prices.read().await?;
    ensure(fresh == Price { cents: 950, stale: false }, format_args!("{fresh:?}"))?;

    let body_runs = prices.body_runs.load(Ordering::SeqCst);
    let without_lock = prices.without_lock.load(Ordering::SeqCst);
    ensure(
        (body_runs, without_lock) == (2, 0),
        format_args!("{body_runs} bodies, {without_lock} without a lock"),
    )?;

    Ok(format!(
        "{rejected} changes refused and a stale price served during the outage, none made without the lock"
    ))
}

//! One of two processes that share a server and every key on it: one built from the released version, the other from today's.
//!
//! `.ci/old_and_new` builds it twice and runs both at once: `side URL FOLDER NAME OTHER`. Both take the same keys, in each way there
//! is, and leave a file in FOLDER while they hold one. Who finds a file there that excludes it holds a key together with somebody
//! else. Status 1 if that happened, if a key never came from the other process, or if the rounds do not end.
//!
//! `side URL TTL` only holds one lease of so many seconds for a while. Status 1 if it loses that.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command")]

mod witness;

use std::{env, error::Error, process::ExitCode, sync::Arc, time::Duration};

use leasehold::{
    Config, Downgrade, Locker, Loss,
    fenced::{Fence, FencedStore},
    timeout_at,
};
use leasehold_redis::{FencedRedis, RedisBackend, RedisConfig};
use tokio::task::JoinSet;
use witness::Witness;

type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const ROUNDS: u32 = 150;
const TTL: Duration = Duration::from_secs(8);
/// All rounds take a few seconds. Where a process does not hear what the other tells, each round takes one.
const LONGEST: Duration = Duration::from_secs(90);

struct Side {
    locker: Locker,
    data: FencedRedis,
    witness: Witness,
    name: String,
    other: String,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("side: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result {
    let arguments: Vec<String> = env::args().skip(1).collect();
    if let [url, ttl] = &arguments[..] {
        return hold(url, Duration::from_secs(ttl.parse()?)).await;
    }
    let [url, folder, name, other] = &arguments[..] else {
        return Err("usage: side URL FOLDER NAME OTHER".into());
    };
    // The quarantine is on, so that each version judges the epoch in what the other wrote, and short.
    let server: RedisConfig =
        RedisBackend::builder(url).max_ttl(TTL).quarantine_margin(Duration::ZERO);
    let settings =
        Config::builder().ttl(TTL).max_ttl(TTL).wait(LONGEST).keep_alive(true).label(name);
    let side = Arc::new(Side {
        locker: Locker::with_config(server.clone().connect().await?, settings.build()?),
        data: FencedRedis::connect(server).await?,
        witness: Witness::new(folder, name, other),
        name: name.clone(),
        other: other.clone(),
    });

    // One version may take longer to connect, and alone there is nothing to show.
    let clock = side.locker.runtime().clone();
    let other_came = async {
        while !side.witness.meets()? {
            clock.sleep(Duration::from_millis(1)).await;
        }
        Result::Ok(())
    };
    let met = timeout_at(clock.clock(), clock.now() + LONGEST, other_came).await;
    met.ok_or_else(|| format!("{other} did not come"))??;

    let mut work = JoinSet::new();
    for task in 0..2 {
        work.spawn(Arc::clone(&side).exclusive());
        work.spawn(Arc::clone(&side).permits());
        work.spawn(Arc::clone(&side).reading(task));
    }
    work.spawn(Arc::clone(&side).writing());
    work.spawn(Arc::clone(&side).several());
    work.spawn(Arc::clone(&side).revoking());
    work.spawn(Arc::clone(&side).revoked());
    let all = async {
        while let Some(ended) = work.join_next().await {
            ended??;
        }
        Result::Ok(())
    };
    let ended = timeout_at(clock.clock(), clock.now() + LONGEST, all).await;
    ended.ok_or_else(|| format!("{name} is not done after {LONGEST:?}: {}", side.witness))??;
    drop(side.locker.shutdown(Duration::from_secs(5)).await);
    println!("{name} held {}", side.witness);
    side.witness.judge()
}

async fn hold(url: &str, ttl: Duration) -> Result {
    let settings = Config::builder().ttl(ttl).keep_alive(true).build()?;
    let locker = Locker::with_config(RedisBackend::builder(url).connect().await?, settings);
    let guard = locker.acquire("k").await?;
    println!("held");
    let clock = locker.runtime();
    let loss = timeout_at(clock.clock(), clock.now() + Duration::from_secs(12), guard.lost()).await;
    loss.map_or(Ok(()), |loss| Err(loss.to_string().into()))
}

impl Side {
    /// A counter that each holder reads and writes: a store that refuses older tokens sees whether they grow from one version to
    /// the other.
    async fn exclusive(self: Arc<Self>) -> Result {
        for _ in 0..ROUNDS {
            let guard = self.locker.acquire("stock").await?;
            let held = self.witness.alone("stock")?;
            self.count("stock", guard.fence()).await?;
            drop(held);
            guard.release().await?;
        }
        Ok(())
    }

    async fn count(&self, name: &str, fence: Fence) -> Result {
        let seen = self.data.read(name, fence).await?.or_lost()?;
        let seen = seen.map_or(Ok(0), |seen| String::from_utf8_lossy(&seen).parse::<u32>())?;
        self.data.write(name, fence, (seen + 1).to_string().as_bytes()).await?.or_lost()?;
        Ok(())
    }

    async fn permits(self: Arc<Self>) -> Result {
        let pool = self.locker.semaphore("pool", 3);
        for round in 0..ROUNDS {
            let permits = 1 + round % 2;
            let guard = pool.acquire_many(permits).await?;
            let held = self.witness.places("pool", 3, permits)?;
            self.locker.runtime().sleep(Duration::from_millis(1)).await;
            drop(held);
            guard.release().await?;
        }
        Ok(())
    }

    async fn reading(self: Arc<Self>, task: u32) -> Result {
        for _ in 0..ROUNDS {
            let guard = self.locker.read("page").await?;
            let held = self.witness.reader("page", task)?;
            self.locker.runtime().sleep(Duration::from_millis(1)).await;
            drop(held);
            guard.release().await?;
        }
        Ok(())
    }

    /// Every other time it goes on as a reader.
    async fn writing(self: Arc<Self>) -> Result {
        for round in 0..ROUNDS {
            let mut guard = self.locker.write("page").await?;
            let held = self.witness.alone("page")?;
            self.locker.runtime().sleep(Duration::from_millis(1)).await;
            drop(held);
            if round % 2 == 0 {
                if guard.downgrade().await? != Downgrade::Downgraded {
                    return Err("a writer lost its lease, which was renewed".into());
                }
                drop(self.witness.reader("page", 9)?);
            }
            guard.release().await?;
        }
        Ok(())
    }

    async fn several(self: Arc<Self>) -> Result {
        let mut rounds = 0;
        // They are over so soon that the other process may not have begun.
        while rounds < ROUNDS / 5 || !self.witness.came_from_the_other("account-a") {
            rounds += 1;
            let guards = self.locker.acquire_all(["account-a", "account-b"]).await?;
            let held = (self.witness.alone("account-a")?, self.witness.alone("account-b")?);
            drop(held);
            guards.release().await?;
        }
        Ok(())
    }

    /// Takes away what the other process holds, which must be told of it.
    async fn revoking(self: Arc<Self>) -> Result {
        let key = format!("revoked:{}", self.other);
        while !self.locker.is_locked(&key).await? {
            self.locker.runtime().sleep(Duration::from_millis(20)).await;
        }
        self.locker.revoke(&key).await?;
        Ok(())
    }

    /// Only a process that listens is notified at once, and everybody listens who has waited in a queue.
    async fn revoked(self: Arc<Self>) -> Result {
        Arc::clone(&self).exclusive().await?;
        let guard = self.locker.acquire(format!("revoked:{}", self.name)).await?;
        match guard.lost().await {
            Loss::Revoked => Ok(()),
            other => {
                Err(format!("{} was not told that its lease was revoked, but {other}", self.name)
                    .into())
            }
        }
    }
}

//! A worker process: a copy of this program that reads its share of the work from standard input.

use std::{
    env, fmt,
    io::{self, BufRead, BufReader, Write},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::Arc,
};

use bb8_redis::{RedisConnectionManager, bb8::Pool};
use leasehold::{Locker, Runtime, async_trait};
use redis::AsyncCommands;

use crate::{
    buyers::{self, Tally},
    demo::BoxError,
    shop::{Shop, Stock},
};

/// A worker's assignment. It is sent through a pipe, because the URL may contain a password and
/// command lines are visible to other users.
pub(super) struct Share {
    pub(super) buyers: u32,
    pub(super) locked: bool,
    pub(super) prefix: String,
    pub(super) url: String,
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.buyers, self.locked, self.prefix, self.url)
    }
}

impl Share {
    fn read(line: &str) -> Option<Self> {
        let mut words = line.trim_end().splitn(4, ' ');
        Some(Self {
            buyers: words.next()?.parse().ok()?,
            locked: words.next()?.parse().ok()?,
            prefix: words.next()?.to_owned(),
            url: words.next()?.to_owned(),
        })
    }
}

/// The parent's handle to a worker process.
pub(super) struct Worker {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Worker {
    pub(super) fn start(share: &Share) -> Result<Self, BoxError> {
        let mut process = Command::new(env::current_exe()?)
            .arg("--worker")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (Some(mut input), Some(output)) = (process.stdin.take(), process.stdout.take()) else {
            return Err("a worker process has no pipes".into());
        };

        writeln!(input, "{share}")?;
        Ok(Self { process, input, output: BufReader::new(output) })
    }

    /// Waits until the worker has connected and is ready for `go`.
    pub(super) fn wait_until_ready(&mut self) -> Result<(), BoxError> {
        self.line().map(drop)
    }

    pub(super) fn go(&mut self) -> Result<(), BoxError> {
        Ok(writeln!(self.input, "go")?)
    }

    pub(super) fn finish(mut self) -> Result<Tally, BoxError> {
        let line = self.line()?;
        self.process.wait()?;
        read_tally(&line).ok_or_else(|| format!("a worker process answered {line:?}").into())
    }

    fn line(&mut self) -> Result<String, BoxError> {
        let mut line = String::new();
        if self.output.read_line(&mut line)? == 0 {
            let status = self.process.wait()?;
            return Err(format!("a worker process ended early, {status}").into());
        }
        Ok(line)
    }
}

/// The entry point of a worker process.
pub(crate) fn work() -> Result<(), BoxError> {
    let mut lines = io::stdin().lines();
    let share = lines.next().transpose()?.as_deref().and_then(Share::read);
    let share = share.ok_or("a worker is started by the example, not by hand")?;

    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (shop, locker) = executor.block_on(open(&share))?;

    writeln!(io::stdout(), "ready")?;
    if lines.next().is_none() {
        return Ok(()); // the parent exited before it sent `go`
    }

    let tally = executor.block_on(buyers::serve(&shop, locker.as_ref(), share.buyers));
    write_tally(&tally)
}

async fn open(share: &Share) -> Result<(Shop, Option<Locker>), BoxError> {
    let manager = RedisConnectionManager::new(share.url.as_str())?;
    let pool = Pool::builder().min_idle(1).build(manager).await?;
    let stock = Arc::new(RedisStock { pool, name: super::stock_key(&share.prefix) });

    let locker = match share.locked {
        true => Some(Locker::new(super::lock_settings(&share.url, &share.prefix).connect().await?)),
        false => None,
    };
    Ok((Shop { stock, runtime: Runtime::tokio() }, locker))
}

/// The stock as a number in Redis, accessed through the shop's own connection pool.
struct RedisStock {
    pool: Pool<RedisConnectionManager>,
    name: String,
}

#[async_trait]
impl Stock for RedisStock {
    async fn read(&self) -> Result<u32, BoxError> {
        Ok(self.pool.get().await?.get(&self.name).await?)
    }

    async fn write(&self, left: u32) -> Result<(), BoxError> {
        let keep_expiry = redis::SetOptions::default().with_expiration(redis::SetExpiry::KEEPTTL);
        Ok(self.pool.get().await?.set_options(&self.name, left, keep_expiry).await?)
    }
}

fn write_tally(tally: &Tally) -> Result<(), BoxError> {
    let Tally { accepted, sold_out, failed, reason } = tally;
    let reason = reason.as_deref().unwrap_or_default().replace('\n', " ");
    Ok(writeln!(io::stdout(), "{accepted} {sold_out} {failed} {reason}")?)
}

fn read_tally(line: &str) -> Option<Tally> {
    let mut words = line.trim_end_matches('\n').splitn(4, ' ');
    let mut number = || words.next()?.parse().ok();
    let accepted = number()?;
    let sold_out = number()?;
    let failed = number()?;
    let reason = words.next().filter(|reason| !reason.is_empty()).map(str::to_owned);
    Some(Tally { accepted, sold_out, failed, reason })
}

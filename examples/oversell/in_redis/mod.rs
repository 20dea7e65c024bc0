//! The stock and the lock in a Redis, and several processes that serve the buyers.

mod worker;

use std::{error::Error, io::Write, time::Duration};

use leasehold::{ErrorKind, Runtime};
use leasehold_redis::{RedisBackend, RedisConfig};
use redis::{Commands, Connection, IntoConnectionInfo};

pub(crate) use worker::work;

use crate::{
    crowd::Tally,
    play::{Demand, Problem, WORKERS, shares},
    report::Round,
};
use worker::{Share, Worker};

const TIMEOUT: Duration = Duration::from_secs(3);

/// A server that works, and a prefix for this run alone. Dropping it deletes the keys of the run.
pub(crate) struct Market {
    url: String,
    address: String,
    /// What every name on the server begins with; random, so that nobody else's is touched.
    prefix: String,
    runtime: Runtime,
}

impl Market {
    /// Checks the url, and that locks can be taken on the server.
    pub(crate) fn open(url: &str) -> Result<Self, Problem> {
        let runtime = Runtime::tokio();
        let prefix = format!("oversell:{}", runtime.lease_id().expose_hex());
        lock_settings(url, &prefix)
            .validate()
            .map_err(|error| format!("{error}\n{}", remedy(error.kind())))?;
        let address = url.into_connection_info()?.addr().to_string();

        let threads = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        threads
            .block_on(lock_settings(url, &prefix).connect())
            .map_err(|error| format!("{}\n{}", causes(&error), remedy(error.kind())))?;

        Ok(Self { url: url.to_owned(), address, prefix, runtime })
    }

    /// Where the shop runs, in the words of the report.
    pub(crate) fn place(&self) -> String {
        format!("{WORKERS} processes, stock and lock in Redis at {}", self.address)
    }

    /// Opens the shop for one crowd.
    pub(crate) fn round(&self, demand: Demand, locked: bool) -> Result<Round, Problem> {
        let stock = stock_name(&self.prefix);
        let mut server = self.connect()?;
        // The stock expires, in case this process is killed before it clears up.
        server
            .set_ex::<_, _, ()>(&stock, demand.items, 600)
            .map_err(|error| self.broke_down(&error))?;

        let mut workers = Vec::new();
        for buyers in shares(demand.buyers) {
            let prefix = self.prefix.clone();
            let url = self.url.clone();
            workers.push(Worker::start(&Share { buyers, locked, prefix, url })?);
        }
        for worker in &mut workers {
            worker.wait_until_ready()?;
        }

        let opened = self.runtime.now();
        for worker in &mut workers {
            worker.go()?;
        }
        let mut tally = Tally::default();
        for worker in workers {
            tally.add(worker.finish()?);
        }
        let took = self.runtime.now().since(opened);

        let left = server.get(&stock).map_err(|error| self.broke_down(&error))?;
        Ok(Round { tally, left, took })
    }

    fn broke_down(&self, error: &dyn Error) -> Problem {
        format!("the Redis at {} broke down: {}", self.address, causes(error)).into()
    }

    fn connect(&self) -> Result<Connection, Problem> {
        let client = redis::Client::open(self.url.as_str())?;
        client.get_connection_with_timeout(TIMEOUT).map_err(|error| self.broke_down(&error))
    }

    /// Removes what this run put there: names with its own prefix, nothing else.
    fn clear_up(&self) -> Result<(), Problem> {
        let mut server = self.connect()?;
        let names = server.scan_match(format!("{}:*", self.prefix))?;
        let names = names.collect::<Result<Vec<String>, _>>()?;
        if !names.is_empty() {
            server.unlink::<_, ()>(names)?;
        }
        Ok(())
    }
}

impl Drop for Market {
    fn drop(&mut self) {
        if let Err(problem) = self.clear_up() {
            let _stderr_may_be_closed =
                writeln!(std::io::stderr(), "oversell: left {}:* behind: {problem}", self.prefix);
        }
    }
}

/// What is wrong, down to the first cause.
fn causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let error_text = error.to_string();
        if !text.contains(&error_text) {
            text.push_str(": ");
            text.push_str(&error_text);
        }
        cause = error.source();
    }
    text
}

/// What to do about a server that can't be worked with.
fn remedy(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::Denied => {
            "Put a user and password that may read and write into the url: redis://user:password@host:port"
        }
        ErrorKind::Unsupported => {
            "Take Redis 6.2 or newer, or Valkey 7.2 or newer; for rediss:// build with TLS: \
             cargo run -p leasehold-oversell --features leasehold-redis/tls --example oversell"
        }
        ErrorKind::Invalid => "Name a server: --redis redis://[user:password@]host:port[/db]",
        _ => {
            "Start a server (redis-server --port 6379), or name one that runs: --redis redis://host:port"
        }
    }
}

/// The lock's settings, the same in every process.
fn lock_settings(url: &str, prefix: &str) -> RedisConfig {
    RedisBackend::builder(url).prefix(prefix)
}

fn stock_name(prefix: &str) -> String {
    format!("{prefix}:stock")
}

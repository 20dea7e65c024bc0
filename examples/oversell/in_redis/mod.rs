//! The demo in several processes, with the stock and the lock in Redis.

mod worker;

use std::{error::Error, io::Write, time::Duration};

use leasehold::{ErrorKind, Runtime};
use leasehold_redis::{RedisBackend, RedisConfig};
use redis::{Commands, Connection, IntoConnectionInfo};

pub(crate) use worker::work;

use crate::{
    buyers::Tally,
    demo::{BoxError, Demand, WORKERS, shares},
    report::Round,
};
use worker::{Share, Worker};

const TIMEOUT: Duration = Duration::from_secs(3);

/// A reachable server and this run's key prefix. Dropping it deletes the run's keys.
pub(crate) struct RedisDemo {
    url: String,
    address: String,
    /// Random, so that the demo touches no other keys on the server.
    prefix: String,
    runtime: Runtime,
}

impl RedisDemo {
    /// Validates the URL, and checks that the server supports locks.
    pub(crate) fn open(url: &str) -> Result<Self, BoxError> {
        let runtime = Runtime::tokio();
        let prefix = format!("oversell:{}", runtime.lease_id().expose_hex());
        lock_settings(url, &prefix)
            .validate()
            .map_err(|error| format!("{error}\n{}", remedy(error.kind())))?;
        let address = url.into_connection_info()?.addr().to_string();

        let executor = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        executor
            .block_on(lock_settings(url, &prefix).connect())
            .map_err(|error| format!("{}\n{}", causes(&error), remedy(error.kind())))?;

        Ok(Self { url: url.to_owned(), address, prefix, runtime })
    }

    /// The report's description of where the shop runs.
    pub(crate) fn setup(&self) -> String {
        format!("{WORKERS} processes, stock and lock in Redis at {}", self.address)
    }

    /// Serves all buyers once, starting with a full stock.
    pub(crate) fn run_round(&self, demand: Demand, locked: bool) -> Result<Round, BoxError> {
        let stock = stock_key(&self.prefix);
        let mut server = self.connect()?;
        // The stock expires, in case this process is killed before it cleans up.
        server
            .set_ex::<_, _, ()>(&stock, demand.items, 600)
            .map_err(|error| self.server_error(&error))?;

        let mut workers = Vec::new();
        for buyers in shares(demand.buyers) {
            let prefix = self.prefix.clone();
            let url = self.url.clone();
            workers.push(Worker::start(&Share { buyers, locked, prefix, url })?);
        }
        for worker in &mut workers {
            worker.wait_until_ready()?;
        }

        let started = self.runtime.now();
        for worker in &mut workers {
            worker.go()?;
        }
        let mut tally = Tally::default();
        for worker in workers {
            tally.add(worker.finish()?);
        }
        let elapsed = self.runtime.now().since(started);

        let left = server.get(&stock).map_err(|error| self.server_error(&error))?;
        Ok(Round { tally, left, elapsed })
    }

    fn server_error(&self, error: &dyn Error) -> BoxError {
        format!("the Redis at {} broke down: {}", self.address, causes(error)).into()
    }

    fn connect(&self) -> Result<Connection, BoxError> {
        let client = redis::Client::open(self.url.as_str())?;
        client.get_connection_with_timeout(TIMEOUT).map_err(|error| self.server_error(&error))
    }

    /// Deletes the keys with this run's prefix.
    fn clean_up(&self) -> Result<(), BoxError> {
        let mut server = self.connect()?;
        let keys = server.scan_match(format!("{}:*", self.prefix))?;
        let keys = keys.collect::<Result<Vec<String>, _>>()?;
        if !keys.is_empty() {
            server.unlink::<_, ()>(keys)?;
        }
        Ok(())
    }
}

impl Drop for RedisDemo {
    fn drop(&mut self) {
        if let Err(error) = self.clean_up() {
            let _stderr_may_be_closed =
                writeln!(std::io::stderr(), "oversell: left {}:* behind: {error}", self.prefix);
        }
    }
}

/// Formats an error with its chain of sources.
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

/// Advice for a configuration or connection error.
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

fn stock_key(prefix: &str) -> String {
    format!("{prefix}:stock")
}

//! Starts the server of a backend, and connects a worker to it.

use std::{any::Any, time::Duration};

use leasehold::{Config, Locker};
use leasehold_memory::MemoryBackend;
use leasehold_postgres::PostgresConfig;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::PostgresServer;
use serde::{Deserialize, Serialize};

use super::TIME_LIMIT;
use crate::{Outcome, measure};

/// A generous timeout, so that background load does not fail the run.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Backend {
    Memory,
    Redis,
    Postgres,
}

impl Backend {
    pub(super) const ALL: [Self; 3] = [Self::Memory, Self::Redis, Self::Postgres];
}

/// Where a worker finds a server.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Address {
    url: String,
    pub(super) pid: u32,
}

/// A server, which stops when this is dropped.
pub(super) struct Server {
    pub(super) address: Address,
    _process: Box<dyn Any>,
}

impl Server {
    /// Returns `None` for the backend that needs no server.
    pub(super) fn start(backend: Backend) -> Outcome<Option<Self>> {
        let (url, pid, process): (_, _, Box<dyn Any>) = match backend {
            Backend::Memory => return Ok(None),
            Backend::Redis => {
                let (server, url) = measure::one_thread()?.block_on(measure::open_redis())?;
                (url, server.pid(), Box::new(server))
            }
            Backend::Postgres => {
                let server = PostgresServer::start();
                let pid =
                    server.sql("SELECT split_part(pg_read_file('postmaster.pid'), E'\\n', 1)");
                (server.url(), pid, Box::new(server))
            }
        };

        let address = Address { url, pid: pid.trim().parse()? };
        Ok(Some(Self { address, _process: process }))
    }
}

/// Returns a locker that has connected, on the memory backend if there is no server.
pub(super) async fn connect(server: Option<&Address>) -> Outcome<Locker> {
    // A slow cell must reach the time limit, rather than fail or lose its leases.
    let config = Config::builder().ttl(TIME_LIMIT * 4).wait(TIME_LIMIT).op_timeout(TIME_LIMIT);
    let config = config.build()?;

    let locker = match server.map(|server| server.url.as_str()) {
        None => Locker::with_config(MemoryBackend::new(), config),
        Some(url) if url.starts_with("redis") => {
            let backend = RedisBackend::builder(url).response_timeout(RESPONSE_TIMEOUT);
            Locker::with_config(backend.connect().await?, config)
        }
        Some(url) => {
            let backend = PostgresConfig::new(url).response_timeout(RESPONSE_TIMEOUT);
            Locker::with_config(backend.connect().await?, config)
        }
    };

    locker.acquire("first").await?.finish().await?;
    Ok(locker)
}

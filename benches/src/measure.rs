//! Shared helpers: executors, a clock that all processes agree on, and statistics.

use std::{process::Command, time::Duration};

use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;
use redis::{IntoConnectionInfo as _, aio::MultiplexedConnection, io::tcp::TcpSettings};
use rustix::time::{ClockId, clock_gettime};

use crate::Outcome;

/// The runtime of `#[tokio::main]`: a worker thread for each core.
pub(crate) fn runtime() -> Outcome<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Runtime::new()?)
}

/// For counts of instructions, which must not depend on how threads are scheduled.
pub(crate) fn one_thread() -> Outcome<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

/// Runs this program with these arguments in a new process, whose heap is fresh, and returns its
/// output.
pub(crate) fn run_in_new_process(arguments: &[&str]) -> Outcome<String> {
    let output = Command::new(std::env::current_exe()?).args(arguments).output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned().into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Starts a Redis, waits until its quarantine is over, and returns it with its url.
pub(crate) async fn open_redis() -> Outcome<(RedisServer, String)> {
    let server = RedisServer::start();
    let url = server.tcp_url();
    drop(RedisBackend::connect(url.as_str()).await?);
    Ok((server, url))
}

/// Nanoseconds of the machine's monotonic clock: the same in every process.
pub(crate) fn now_ns() -> u64 {
    ns_of(ClockId::Monotonic)
}

pub(crate) fn ns_of(clock: ClockId) -> u64 {
    ns(Duration::try_from(clock_gettime(clock)).unwrap_or_default())
}

pub(crate) fn ns(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// The median, or NaN if there are no values.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

/// The given percentile, or NaN if there are no values.
pub(crate) fn percentile(sorted: &[u64], percent: usize) -> f64 {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted[..rank].last().map_or(f64::NAN, |&value| value as f64)
}

/// How long to wait for a server, which can be slow under Valgrind or on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A connection with the settings that the backend uses.
pub(crate) async fn connect(url: &str) -> Outcome<MultiplexedConnection> {
    let config = redis::AsyncConnectionConfig::new()
        .set_connection_timeout(Some(TIMEOUT))
        .set_response_timeout(Some(TIMEOUT))
        .set_pipeline_buffer_size(1_024);
    let nodelay = TcpSettings::default().set_nodelay(true);
    let client = redis::Client::open(url.into_connection_info()?.set_tcp_settings(nodelay))?;
    Ok(client.get_multiplexed_async_connection_with_config(&config).await?)
}

/// Blocks until [`now_ns`] has reached this instant. Tokio's timers would round it up to a whole
/// millisecond.
pub(crate) fn block_until(instant: u64) {
    std::thread::sleep(Duration::from_nanos(instant.saturating_sub(now_ns())));
}

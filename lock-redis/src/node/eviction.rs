//! Keeps new locks from a server whose eviction settings have become unsafe.
//!
//! Each connection has an [`EvictionWatch`] with a *baseline*: the settings when it was made. Once
//! the last reading is a second old, an acquire (`Link::run_if_fit`) or a heartbeat reads
//! `INFO memory` and compares. The baseline is never updated. After a change, the connections are
//! replaced instead.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared, WeakShared},
};
use leasehold::{__internal::Mutex, Error, Result, Timestamp, observe};
use redis::Value;

use crate::{
    config::UnsafeSettings,
    connection::Connection,
    error::unavailable,
    fitness::{self, Facts},
    reply,
};

/// For how long a reading of the settings is trusted.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct EvictionWatch {
    baseline: Facts,
    /// Whether the application accepts a server with unsafe settings.
    on_unsafe: UnsafeSettings,
    /// The error for new locks, if the baseline is unsafe.
    pub(super) rejection: Option<Error>,
    /// When the next check is due, on the local clock.
    next_check_nanos: AtomicU64,
    latest_read: Mutex<Option<LatestRead>>,
}

type InfoFuture = BoxFuture<'static, Result<Value>>;

/// The latest command that reads the settings.
#[derive(Debug)]
struct LatestRead {
    /// Weak, so that the command is dropped with its last caller.
    response: WeakShared<InfoFuture>,
    sent: Timestamp,
}

/// How the settings differ from the baseline.
pub(super) enum SettingsChange {
    Unchanged,
    ToSafe,
    /// New locks get this error.
    ToUnsafe(Error),
}

impl EvictionWatch {
    pub(super) fn new(baseline: Facts, on_unsafe: UnsafeSettings, now: Timestamp) -> Self {
        // If the server hides its eviction policy, a check would show nothing.
        let shows_policy = baseline.maxmemory_policy.is_some();
        let next_check = if shows_policy { now + CHECK_INTERVAL } else { Timestamp::MAX };
        Self {
            rejection: rejection(&baseline, on_unsafe),
            baseline,
            on_unsafe,
            next_check_nanos: next_check.as_nanos().into(),
            latest_read: Mutex::default(),
        }
    }

    pub(super) fn is_check_due(&self, now: Timestamp) -> bool {
        now.as_nanos() >= self.next_check_nanos.load(Relaxed)
    }

    /// Compares the current settings with the baseline, if a check is due at `now`.
    pub(super) async fn check(
        &self,
        connection: &Connection,
        now: Timestamp,
    ) -> Result<SettingsChange> {
        if !self.is_check_due(now) {
            return Ok(SettingsChange::Unchanged);
        }
        if connection.is_broken() {
            return Err(unavailable("the connection ended before the server's settings were read"));
        }

        let (response, sent) = self.shared_read(connection, now);
        let change = match response.await {
            Ok(info) => self.compare_with_baseline(&info),
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) => {
                observe::debug!(%error, "the server no longer shows its settings");
                SettingsChange::Unchanged
            }
        };

        // After a change, the check stays due, so that every later acquire finds the change too.
        if matches!(change, SettingsChange::Unchanged) {
            self.next_check_nanos.fetch_max((sent + CHECK_INTERVAL).as_nanos(), Relaxed);
        }
        Ok(change)
    }

    fn compare_with_baseline(&self, info: &Value) -> SettingsChange {
        let text = reply::text(info).unwrap_or_default();
        // `stores`, the kind of data that is kept, comes from the configuration and not `INFO`.
        let current = Facts { stores: self.baseline.stores, ..Facts::read(text) };
        if current.evicts_like(&self.baseline) {
            return SettingsChange::Unchanged;
        }

        match rejection(&current, self.on_unsafe) {
            Some(error) => SettingsChange::ToUnsafe(error),
            None => SettingsChange::ToSafe,
        }
    }

    /// Returns the response to `INFO memory`, and when that command was sent. Callers share a
    /// command that is in flight, if its response will be fresh enough at `now`.
    fn shared_read(
        &self,
        connection: &Connection,
        now: Timestamp,
    ) -> (Shared<InfoFuture>, Timestamp) {
        let mut latest = self.latest_read.lock();
        if let Some(LatestRead { response, sent }) = &*latest
            && now < *sent + CHECK_INTERVAL
            && let Some(response) = response.upgrade()
        {
            return (response, *sent);
        }

        let sent = connection.runtime().now();
        let connection = connection.clone();
        let read = async move { connection.command(redis::cmd("INFO").arg("memory")).await };
        let response = read.boxed().shared();
        *latest = response.downgrade().map(|response| LatestRead { response, sent });
        (response, sent)
    }
}

/// The error for new locks on a server with these settings, if they are not acceptable.
fn rejection(facts: &Facts, on_unsafe: UnsafeSettings) -> Option<Error> {
    fitness::at_connect(facts, on_unsafe).or_refuse().err()
}

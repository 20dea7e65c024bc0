//! Detects changes to a server's eviction settings while a connection is open.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, WeakShared},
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

/// How long the server's settings are cached.
const MAX_SETTINGS_AGE: Duration = Duration::from_secs(1);

/// The settings with which a connection was admitted.
#[derive(Debug)]
pub(super) struct Settings {
    facts: Facts,
    policy: UnsafeSettings,
    /// Whether this user may run the commands of [`Op::GroupInBulk`](crate::scripts::Op).
    pub(super) allows_bulk: bool,
    /// The error for new locks, if the settings are unsafe.
    pub(super) rejection: Option<Error>,
    /// When the cached settings expire, in ns of the local clock.
    fresh_until: AtomicU64,
    /// The latest command that reads the settings, and when it was sent.
    reading: Mutex<Option<(Reading, Timestamp)>>,
}

type Reading = WeakShared<BoxFuture<'static, Result<Value>>>;

/// The result of rereading the settings.
pub(super) enum Checked {
    Same,
    /// The settings have changed. The error is set if they are now unsafe for new locks.
    Changed(Option<Error>),
}

impl Settings {
    pub(super) fn new(
        facts: Facts,
        policy: UnsafeSettings,
        allows_bulk: bool,
        now: Timestamp,
    ) -> Self {
        // If the server hides its policy, the settings are never reread.
        let until = if facts.maxmemory_policy.is_some() {
            (now + MAX_SETTINGS_AGE).as_nanos()
        } else {
            u64::MAX
        };
        let rejection = rejection(&facts, policy);
        Self {
            facts,
            policy,
            allows_bulk,
            rejection,
            fresh_until: until.into(),
            reading: Mutex::default(),
        }
    }

    pub(super) const fn is_sharded(&self) -> bool {
        self.facts.sharded
    }

    pub(super) fn are_fresh(&self, now: Timestamp) -> bool {
        now.as_nanos() < self.fresh_until.load(Relaxed)
    }

    /// Reads the settings, unless they were fresh at `now`. Callers share a command that is in
    /// flight, if its response will be fresh enough.
    pub(super) async fn check(&self, connection: &Connection, now: Timestamp) -> Result<Checked> {
        if self.are_fresh(now) {
            return Ok(Checked::Same);
        }
        if connection.is_broken() {
            return Err(unavailable("the connection ended before the server's settings were read"));
        }

        let (reading, sent) = {
            let mut latest = self.reading.lock();
            let fresh = latest.as_ref().filter(|(_, sent)| now < *sent + MAX_SETTINGS_AGE);
            fresh.and_then(|(reading, sent)| Some((reading.upgrade()?, *sent))).unwrap_or_else(
                || {
                    let sent = connection.runtime().now();
                    let connection = connection.clone();
                    let read =
                        async move { connection.command(redis::cmd("INFO").arg("memory")).await };
                    let reading = read.boxed().shared();
                    *latest = reading.downgrade().map(|reading| (reading, sent));
                    (reading, sent)
                },
            )
        };

        match reading.await {
            Ok(value) => {
                let read = Facts::read(reply::text(&value).unwrap_or_default());
                let read = Facts { stores: self.facts.stores, ..read };
                if !read.evicts_like(&self.facts) {
                    return Ok(Checked::Changed(rejection(&read, self.policy)));
                }
            }
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) => observe::debug!(%error, "the server no longer shows its settings"),
        }

        self.fresh_until.fetch_max((sent + MAX_SETTINGS_AGE).as_nanos(), Relaxed);
        Ok(Checked::Same)
    }
}

fn rejection(facts: &Facts, policy: UnsafeSettings) -> Option<Error> {
    fitness::at_connect(facts, policy).or_refuse().err()
}

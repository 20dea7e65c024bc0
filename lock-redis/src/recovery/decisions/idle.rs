//! The regular check of a server, which is a heartbeat unless this process is [idle](is_idle).
//!
//! An idle process has no registry entry, and needs no heartbeat. It only reads the others' entries
//! and manifests, so that it can still restore them after a data loss. An operation may interrupt
//! these reads. Each step returns the next [`IdleStep`], and is skipped unless it is due:
//!
//! ```text
//! Registry ──> Epoch ──> Manifests ──> Done
//!     └──────────┴───────────┴───────> Report, a full heartbeat, if anything is unexpected
//! ```

use std::time::Duration;

use leasehold::{Result, Timestamp};
use redis::Value;

use super::{
    context::{Context, Request, get},
    copying,
    heartbeat_payload::Reason,
    report::{self, ReportStep},
};
use crate::{
    recovery::{ServerTime, leases::Leases, server::Server},
    reply,
};

/// How often an idle process checks that the server has not been flushed.
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// How often an idle process sends a full heartbeat, to learn the server's time and its replicas.
const IDLE_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(300);
/// Up to this many processes, reading their manifests takes fewer commands than a heartbeat.
const MAX_IDLE_READS: usize = 16;

/// Whether this process is deregistered, and has neither leases nor waiters. An entry counts as
/// removed only on a server without replicas.
pub(crate) fn is_idle(server: &Server, leases: &Leases, now: Timestamp) -> bool {
    server.entry.is_removed
        && server.epoch.is_settled()
        && !leases.demand.has_waiters()
        && !leases.has_any(server.settings.shard, now)
}

/// The next step of the regular check, ready to be sent.
pub(crate) enum IdleStep {
    /// Reads the other processes' registry entries.
    Registry(Request, IdleRead),
    /// Reads the stored epoch, to detect a flush.
    Epoch(Request, IdleRead),
    /// Reads the other processes' manifests.
    Manifests(Request, IdleRead),
    /// This process is not idle, or a read returned something unexpected, so a heartbeat is needed.
    Report(Result<ReportStep>),
    Done,
}

/// The results of an idle process's reads so far, which replace a heartbeat.
pub(crate) struct IdleRead {
    start: Timestamp,
    /// The registered processes with their expiry times, if the registry was due to be read.
    others: Option<Vec<(String, ServerTime)>>,
}

/// Begins the regular check: with a read if this process is idle, and otherwise with a heartbeat.
pub(crate) fn begin(cx: &mut Context<'_>) -> IdleStep {
    let server = &*cx.server;
    let now = cx.now;
    let read = IdleRead { start: now, others: None };
    let reads_registry = server.copies.are_due(now);

    let is_heartbeat_due = now.since(server.last_heartbeat.sent) >= IDLE_HEARTBEAT_INTERVAL;
    if !is_idle(server, cx.leases, now) || is_heartbeat_due {
        return heartbeat(cx);
    }

    let has_registry_moved = server.last_heartbeat.has_moved_keys(&cx.environment.keyspace.epoch());
    let has_data_to_upload = has_registry_moved || server.revoked.has_unsent();
    let has_too_many_reads = reads_registry && server.copies.count() > MAX_IDLE_READS;
    if has_data_to_upload || has_too_many_reads {
        return heartbeat(cx);
    }

    if reads_registry {
        IdleStep::Registry(read_live_entries(cx), read)
    } else {
        read.check_epoch(cx)
    }
}

/// Requests the registry entries that have not expired, each with its expiry.
fn read_live_entries(cx: &Context<'_>) -> Request {
    let registry = cx.environment.keyspace.registry();
    let server_time = cx.server.last_heartbeat.server_time(cx.now).unwrap_or_default();
    // `(inf` leaves out the dummy entry that a Cluster's registry has.
    let args = vec![registry, server_time.to_string(), "(inf".to_owned(), "WITHSCORES".to_owned()];
    Request::Command("ZRANGEBYSCORE", args)
}

fn heartbeat(cx: &mut Context<'_>) -> IdleStep {
    IdleStep::Report(report::begin(cx, Reason::Periodic))
}

impl IdleRead {
    pub(crate) fn record_registry(self, cx: &mut Context<'_>, response: Result<Value>) -> IdleStep {
        let Ok(value) = response else { return heartbeat(cx) };
        let Ok(others) = redis::from_redis_value(value) else { return heartbeat(cx) };
        Self { others: Some(others), ..self }.check_epoch(cx)
    }

    /// Reads the epoch if that is due, or if there are signs of a flush. Otherwise continues with
    /// the manifests.
    fn check_epoch(self, cx: &mut Context<'_>) -> IdleStep {
        let server = &*cx.server;
        let now = self.start;

        // If an entry is gone before its expiry, its process has deregistered or the server was
        // flushed.
        let one_is_gone =
            self.others.as_ref().is_some_and(|all| server.copies.has_unlisted_process(all, now));
        // The server has announced a new epoch over pub/sub since the last check. At equal times,
        // the announcement may have been the later one.
        let has_announcement = server.last_epoch_check <= server.last_announcement;
        let is_check_due = now.since(server.last_epoch_check) >= FLUSH_CHECK_INTERVAL;
        if one_is_gone || has_announcement || is_check_due {
            return IdleStep::Epoch(get(cx.environment.keyspace.epoch()), self);
        }
        self.read_manifests(cx)
    }

    pub(crate) fn record_epoch(self, cx: &mut Context<'_>, response: Result<Value>) -> IdleStep {
        let Ok(value) = response else { return heartbeat(cx) };
        let stored = reply::text(&value).unwrap_or_default();
        if !cx.server.last_heartbeat.matches_stored_epoch(stored) {
            return heartbeat(cx);
        }

        cx.server.last_epoch_check = self.start;
        self.read_manifests(cx)
    }

    fn read_manifests(self, cx: &mut Context<'_>) -> IdleStep {
        let names = self.names();
        match names.len() {
            0 => self.finish(cx),
            1..=MAX_IDLE_READS => IdleStep::Manifests(copying::request(cx, &names), self),
            _ => heartbeat(cx),
        }
    }

    pub(crate) fn record_manifests(
        self,
        cx: &mut Context<'_>,
        response: Result<Value>,
    ) -> IdleStep {
        let Ok(value) = response else { return heartbeat(cx) };
        match copying::record_response(cx, &self.names(), &value) {
            Ok(_) => self.finish(cx),
            Err(_) => heartbeat(cx),
        }
    }

    fn names(&self) -> Vec<String> {
        self.others.iter().flatten().map(|(name, _)| name.clone()).collect()
    }

    /// Stores the results as the new copy of the registry.
    fn finish(self, cx: &mut Context<'_>) -> IdleStep {
        if let Some(others) = self.others {
            let entries = others.into_iter().map(|(name, expires_at)| {
                let head = cx.server.copies.head(&name).map(str::to_owned);
                reply::Entry { name, expires_at, head }
            });
            // Only a closed epoch extends its entries by a lag, and this one is open.
            let lag = Duration::ZERO;
            let entries = entries.collect();
            cx.server.replace_copies(entries, lag, self.start);
        }
        IdleStep::Done
    }
}

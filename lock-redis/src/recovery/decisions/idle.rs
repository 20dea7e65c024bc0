//! The regular check of a process that holds nothing, on a server without replicas.
//!
//! Such a process has no registry entry, and needs no heartbeat. It only reads the other processes'
//! entries and manifests, so that it can still restore them after a data loss. A first lock does
//! not wait for these reads. Each step returns the next [`IdlePart`], and is skipped unless it is
//! due:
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
    report::{self, ReportPart},
};
use crate::{
    recovery::{leases::Leases, server::Server},
    reply,
};

/// How often an idle process checks that the server has not been flushed.
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// How often an idle process sends a full heartbeat, to learn the server's time and its replicas.
const IDLE_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(300);
/// Up to this many processes, reading their manifests takes fewer commands than a heartbeat.
const MAX_IDLE_READS: usize = 16;

/// Whether this process is deregistered, and has neither leases nor waiters.
pub(crate) fn is_idle(server: &Server, leases: &Leases, now: Timestamp) -> bool {
    server.entry.is_removed
        && server.epoch.is_settled()
        && !leases.has_waiters()
        && !leases.has_any(server.settings.shard, now)
}

/// The next part of the regular check, ready to be sent.
pub(crate) enum IdlePart {
    Registry(Request, IdleRead),
    Epoch(Request, IdleRead),
    Manifests(Request, IdleRead),
    /// This process is not idle, or a read returned something unexpected, so a heartbeat is needed.
    Report(Result<ReportPart>),
    Done,
}

/// The results of an idle process's reads so far, which replace a heartbeat.
pub(crate) struct IdleRead {
    start: Timestamp,
    /// The registered processes with their expiry times, if the registry was due to be read.
    others: Option<Vec<(String, u64)>>,
}

/// Begins the regular check: with a read if this process is idle, and otherwise with a heartbeat.
pub(crate) fn begin(cx: &mut Context<'_>) -> IdlePart {
    let server = &*cx.server;
    let now = cx.now;
    let read = IdleRead { start: now, others: None };
    let is_due = server.copies.are_due(now);

    if !is_idle(server, cx.leases, now)
        || now.since(server.last.sent) >= IDLE_HEARTBEAT_INTERVAL
        || server.last.has_moved_keys(&cx.environment.keyspace.epoch())
        || server.revoked.has_unsent()
        || (is_due && server.copies.count() > MAX_IDLE_READS)
    {
        heartbeat(cx)
    } else if is_due {
        let registry = cx.environment.keyspace.registry();
        let from = server.last.server_time(now);
        let args = vec![registry, from.to_string(), "(inf".to_owned(), "WITHSCORES".to_owned()];
        IdlePart::Registry(Request::Command("ZRANGEBYSCORE", args), read)
    } else {
        read.check_epoch(cx)
    }
}

fn heartbeat(cx: &mut Context<'_>) -> IdlePart {
    IdlePart::Report(report::begin(cx, Reason::Periodic))
}

impl IdleRead {
    pub(crate) fn record_registry(self, cx: &mut Context<'_>, response: Result<Value>) -> IdlePart {
        match response.ok().and_then(|response| redis::from_redis_value(response).ok()) {
            Some(others) => Self { others: Some(others), ..self }.check_epoch(cx),
            None => heartbeat(cx),
        }
    }

    /// Reads the epoch if that is due, or if there are signs of a flush. Otherwise continues with
    /// the manifests.
    fn check_epoch(self, cx: &mut Context<'_>) -> IdlePart {
        let server = &*cx.server;
        let now = self.start;

        // If an entry is gone before its expiry, its process has deregistered or the server was
        // flushed.
        let one_is_gone =
            self.others.as_ref().is_some_and(|all| server.copies.has_unlisted_process(all, now));
        let has_announcement = server.last_epoch_check <= server.last_announcement;
        if one_is_gone
            || has_announcement
            || now.since(server.last_epoch_check) >= FLUSH_CHECK_INTERVAL
        {
            return IdlePart::Epoch(get(cx.environment.keyspace.epoch()), self);
        }
        self.read_manifests(cx)
    }

    pub(crate) fn record_epoch(self, cx: &mut Context<'_>, response: Result<Value>) -> IdlePart {
        if !response
            .is_ok_and(|value| cx.server.last.was_in(reply::text(&value).unwrap_or_default()))
        {
            return heartbeat(cx);
        }

        cx.server.last_epoch_check = self.start;
        self.read_manifests(cx)
    }

    fn read_manifests(self, cx: &mut Context<'_>) -> IdlePart {
        let names = self.names();
        match names.len() {
            0 => self.finish(cx),
            1..=MAX_IDLE_READS => IdlePart::Manifests(copying::request(cx, &names), self),
            _ => heartbeat(cx),
        }
    }

    pub(crate) fn record_manifests(
        self,
        cx: &mut Context<'_>,
        response: Result<Value>,
    ) -> IdlePart {
        match response.and_then(|response| copying::record_response(cx, &self.names(), &response)) {
            Ok(_) => self.finish(cx),
            Err(_) => heartbeat(cx),
        }
    }

    fn names(&self) -> Vec<String> {
        self.others.iter().flatten().map(|(name, _)| name.clone()).collect()
    }

    /// Stores the results as the new copy of the registry.
    fn finish(self, cx: &mut Context<'_>) -> IdlePart {
        if let Some(others) = self.others {
            let entries = others.into_iter().map(|(name, ends)| {
                let manifest = cx.server.copies.manifest(&name).to_owned();
                (name, ends, manifest)
            });
            cx.server.copy_registry(entries.collect(), Duration::ZERO, self.start);
        }
        IdlePart::Done
    }
}

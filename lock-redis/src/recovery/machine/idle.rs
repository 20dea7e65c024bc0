//! A process that holds nothing sends no heartbeats to a server without replicas.
//!
//! It has no entry in the registry, and gets one again with its next acquire. It only reads the
//! entries and manifests of the others, so that it can still bring them back if the server loses
//! its data. That takes several round trips, which a first lock does not wait for.

use std::time::Duration;

use leasehold::{Result, Timestamp};
use redis::Value;

use super::{
    context::{Context, get},
    copying,
    io::Request,
    step::{Call, IdleQuestion, IdleRead, Reason, Step},
};
use crate::{
    recovery::{leases::Leases, server::Server},
    reply,
};

/// How often an idle process checks that the server has not been flushed.
const CHECK_EPOCH: Duration = Duration::from_secs(20);
/// How often it sends a whole heartbeat anyway, which tells it the server's time and its replicas.
const BEAT_ANYWAY: Duration = Duration::from_secs(300);
/// Up to this many processes, reading their manifests takes fewer commands than a heartbeat.
const FEW: usize = 16;

/// Whether this process has nothing to tell the server.
pub(crate) fn is_idle(server: &Server, leases: &Leases, now: Timestamp) -> bool {
    server.entry.is_removed
        && server.epoch.is_settled()
        && !leases.has_waiters()
        && !leases.has_any(server.settings.shard, now)
}

pub(super) fn renew_entry(cx: &mut Context<'_>) {
    let (server, now) = (&*cx.server, cx.now);
    let (read, is_due) = (IdleRead { began: now, others: None }, server.copies.are_due(now));
    if !is_idle(server, cx.leases, now)
        || now.since(server.last.sent) >= BEAT_ANYWAY
        || server.last.had_another_name(&cx.around.keyspace.epoch())
        || server.revoked.has_unsent()
        || (is_due && server.copies.count() > FEW)
    {
        beat(cx);
    } else if is_due {
        let (registry, from) = (cx.around.keyspace.registry(), server.last.server_time(now));
        let args = vec![registry, from.to_string(), "(inf".to_owned(), "WITHSCORES".to_owned()];
        cx.send(Request::Command("ZRANGEBYSCORE", args), Call::Idle(read, IdleQuestion::Registry));
    } else {
        check_epoch(cx, read);
    }
}

/// If anything is not as expected, a heartbeat finds out why.
fn beat(cx: &mut Context<'_>) {
    cx.plan([Step::Report(Reason::Beat)]);
}

pub(super) fn answered(
    cx: &mut Context<'_>,
    read: IdleRead,
    question: IdleQuestion,
    answer: Result<Value>,
) {
    let Ok(answer) = answer else { return beat(cx) };
    match question {
        IdleQuestion::Registry => match redis::from_redis_value_ref(&answer) {
            Ok(others) => check_epoch(cx, IdleRead { others: Some(others), ..read }),
            Err(_unexpected) => beat(cx),
        },
        IdleQuestion::Epoch if cx.server.last.was_in(reply::text(&answer).unwrap_or_default()) => {
            cx.server.epoch_checked = read.began;
            read_manifests(cx, read);
        }
        IdleQuestion::Manifests if copying::answered(cx, &names(&read), &answer).is_ok() => {
            keep(cx, read);
        }
        IdleQuestion::Epoch | IdleQuestion::Manifests => beat(cx),
    }
}

fn check_epoch(cx: &mut Context<'_>, read: IdleRead) {
    let (server, now) = (&*cx.server, read.began);
    // A process that is gone before its time has signed off, or the server was flushed.
    let one_is_gone = read.others.as_ref().is_some_and(|all| server.copies.know_more(all, now));
    let has_news = server.epoch_checked <= server.epoch_announced;
    if one_is_gone || has_news || now.since(server.epoch_checked) >= CHECK_EPOCH {
        cx.send(get(cx.around.keyspace.epoch()), Call::Idle(read, IdleQuestion::Epoch));
    } else {
        read_manifests(cx, read);
    }
}

fn read_manifests(cx: &mut Context<'_>, read: IdleRead) {
    let names = names(&read);
    match names.len() {
        0 => keep(cx, read),
        1..=FEW => cx.send(copying::request(cx, &names), Call::Idle(read, IdleQuestion::Manifests)),
        _ => beat(cx),
    }
}

fn names(read: &IdleRead) -> Vec<String> {
    read.others.iter().flatten().map(|(name, _)| name.clone()).collect()
}

/// Makes what was read the copy of the registry.
fn keep(cx: &mut Context<'_>, read: IdleRead) {
    let Some(others) = read.others else { return };
    let entries = others.into_iter().map(|(name, ends)| {
        let manifest = cx.server.copies.manifest(&name).to_owned();
        (name, ends, manifest)
    });
    cx.server.copy_registry(entries.collect(), read.began);
}

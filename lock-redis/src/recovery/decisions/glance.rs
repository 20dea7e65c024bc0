//! The glance: one cheap command by which a holder checks between its heartbeats that nothing has
//! happened to its server.
//!
//! It writes nothing to the name of the epoch. A server that has become a replica refuses that. Any
//! other answers with the length of the value. After a flush that value is missing, or is that of a
//! closed epoch, which is longer than that of an open one.

use leasehold::Result;
use redis::Value;

use super::{
    context::{Context, Request},
    notice::Notice,
};
use crate::{recovery::server::Setup, reply};

pub(crate) fn request(cx: &mut Context<'_>) -> Request {
    let name = cx.surroundings.keyspace.epoch();
    Request::Command("SETRANGE", vec![name, "0".to_owned(), String::new()])
}

/// If anything is not as expected, a check of the server finds out why. Returns whether the epoch
/// has changed.
pub(crate) fn answered(cx: &mut Context<'_>, answer: Result<Value>) -> bool {
    let epoch = &cx.server.epoch;
    // As `store_epoch` in `scripts/heartbeat/epoch.lua` writes it.
    let mut stored = format!("{} {} {}", epoch.id, epoch.answer.since, epoch.answer.closed);
    if cx.server.settings.setup == Setup::Cluster {
        stored = format!("{stored} {}", epoch.answer.at);
    }
    let is_same = answer.ok().map(|length| reply::number(&length) == Some(stored.len() as u64));
    if is_same != Some(true) {
        cx.notify(Notice::BeatIsDue);
    }
    is_same == Some(false)
}

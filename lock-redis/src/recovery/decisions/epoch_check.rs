//! The epoch check: one cheap command by which a holder notices a restart, a flush or a demotion
//! between heartbeats.
//!
//! It is an empty write to the epoch key. A server that has become a replica rejects that, and any
//! other replies with the length of the value. After a flush the value is missing, or is that of a
//! closed epoch, which is longer than that of an open one. Two closed epochs look alike, but a
//! process in a closed epoch sends a heartbeat each second.

use redis::Value;

use super::context::{Context, Request};
use crate::{recovery::server::Setup, reply};

pub(crate) fn request(cx: &mut Context<'_>) -> Request {
    let name = cx.environment.keyspace.epoch();
    Request::Command("SETRANGE", vec![name, "0".to_owned(), String::new()])
}

/// Whether the response shows the epoch as this process knows it.
pub(crate) fn is_unchanged(cx: &Context<'_>, length: &Value) -> bool {
    let epoch = &cx.server.epoch;
    // As `store_epoch` in `scripts/heartbeat/epoch.lua` writes it.
    let closed_until = epoch.status.closed_until_or_zero();
    let mut stored = format!("{} {} {closed_until}", epoch.id, epoch.status.epoch_start);
    if cx.server.settings.setup == Setup::Cluster {
        stored = format!("{stored} {}", epoch.status.responded_at.unwrap_or(0));
    }
    reply::number(length) == Some(stored.len() as u64)
}

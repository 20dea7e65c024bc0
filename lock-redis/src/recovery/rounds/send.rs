//! Sends the [`Request`] of a decision on a connection.

use futures::future::BoxFuture;
use leasehold::Result;
use redis::Value;

use crate::{connection::Connection, recovery::decisions::Request};

pub(super) fn send_on(connection: &Connection, request: Request) -> BoxFuture<'_, Result<Value>> {
    Box::pin(async move {
        match request {
            Request::Command(name, args) => connection.command(redis::cmd(name).arg(args)).await,
            Request::Script { op, keys, args } => {
                let args: Vec<_> = args.iter().map(String::as_bytes).collect();
                connection.run(op, &keys, &args).await
            }
        }
    })
}

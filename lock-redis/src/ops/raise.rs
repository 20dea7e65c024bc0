//! Raises the fencing token of a lease.
//!
//! Each server of a quorum grants a lease with a token of its own. `QuorumBackend` then raises them
//! to one common token.

use leasehold::{Error, FencingToken, LeaseId, LockKey, Result, backend::Raise};

use super::core::Core;
use crate::{
    error::unexpected_reply,
    node::{Link, RetryPolicy},
    recovery::{Intent, Outcome},
    reply::number,
    scripts::{Op, constants},
};

/// The largest integer that Lua represents exactly. As a time in µs, it is in the year 2255.
const MAX_TOKEN: u64 = (1 << 53) - 1;

/// Raises the token of the lease `id` to `token`, unless the lease is lost.
pub(crate) async fn raise(
    core: &Core,
    key: &LockKey,
    id: LeaseId,
    token: FencingToken,
) -> Result<Raise> {
    if token.get() > MAX_TOKEN {
        let bound = format_args!("at most {MAX_TOKEN}").to_string();
        return Err(Error::invalid("token", token, bound));
    }

    let id_hex = id.expose_hex();
    // A record stores a token as it stores a time, with a fixed number of digits.
    let padded_token = format!("{:0width$}", token.get(), width = constants::TIME_LEN);
    let args = &[id_hex.as_bytes(), padded_token.as_bytes()];
    let records = &[core.keyspace.record(key)];

    let attempt = |link| raise_on(link, records, args, id, token);
    let response = core.nodes.call(key, &records[0], RetryPolicy::UntilTimeout, attempt).await?;
    Ok(response.value)
}

/// Calls `raise.lua` once on this connection, and tells recovery the new token.
async fn raise_on(
    link: Link,
    records: &[String],
    args: &[&[u8]],
    id: LeaseId,
    token: FencingToken,
) -> Result<Raise> {
    let link = &link;
    let send = |_epoch| async move {
        let reply = link.queue().script(Op::RaiseToken, records, args).await?;
        match number(&reply) {
            Some(constants::RAISE_LOST) => Ok((Raise::Lost, Outcome::Other)),
            Some(constants::RAISE_DONE) => Ok((Raise::Raised, Outcome::Raised(id, token))),
            _ => Err(unexpected_reply(&reply)),
        }
    };
    let (raised, _verdict) = link.perform(Intent::Change, send).await?;
    Ok(raised)
}

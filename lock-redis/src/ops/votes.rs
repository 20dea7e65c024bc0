//! Raises the token of a lease, which each server of a quorum must be able to do.

use leasehold::{Error, FencingToken, LeaseId, LockKey, Result, backend::Raise};

use super::core::Core;
use crate::{
    error::unexpected_reply,
    node::RetryPolicy,
    recovery::{Intent, Outcome},
    reply::number,
    scripts::{Op, constants},
};

/// The largest integer that Lua represents exactly. As a time in µs, it is in the year 2255.
const MAX_TOKEN: u64 = (1 << 53) - 1;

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

    let hex = &id.expose_hex();
    let digits = &format!("{:0width$}", token.get(), width = constants::TIME_LEN);
    let record = &[core.keyspace.record(key)];

    let raising = core.nodes.call(key, &record[0], RetryPolicy::UntilTimeout, |link| async move {
        let link = &link;
        link.perform(Intent::Change, |_epoch| async move {
            let args = [hex.as_bytes(), digits.as_bytes()];
            let value = link.queue().script(Op::RaiseToken, record, &args).await?;
            match number(&value) {
                Some(constants::RAISE_LOST) => Ok((Raise::Lost, Outcome::Other)),
                Some(constants::RAISE_DONE) => Ok((Raise::Raised, Outcome::Raised(id, token))),
                _ => Err(unexpected_reply(&value)),
            }
        })
        .await
    });
    Ok(raising.await?.value.0)
}

//! Summaries of keys. The cost for the server does not depend on how many processes hold a key or
//! wait for it.

use leasehold::{KeyState, KeySummary, LeaseInfo, Limit, LockKey, Result};
use redis::Value;

use super::core::Core;
use crate::{
    error::{caught, unexpected_reply},
    node::{Link, Resend},
    reply::{self, number, text},
    scripts::{Op, constants::SUMMARY_NONE},
};

/// The summary of one key.
pub(crate) async fn summary(core: &Core, key: &LockKey) -> Result<KeySummary> {
    let record = &[core.keyspace.record(key)];
    let looking = core.nodes.call(key, &record[0], Resend::UntilTimeout, |link| async move {
        let looked = read_totals(&link.queue().script(Op::Summary, record, &[]).await?, 1)?.pop();
        looked.unwrap_or_else(|| Ok(Totals::default()))
    });
    Ok(looking.await?.answer.summary())
}

/// Reads these records in one script. Returns a result for each.
pub(crate) async fn look(link: &Link, records: &[String]) -> Result<Vec<Result<Totals>>> {
    read_totals(&link.run_on_each(Op::Summary, records).await?, records.len())
}

/// Reads the response of `summary.lua`, which must have one entry for each record.
fn read_totals(answer: &Value, records: usize) -> Result<Vec<Result<Totals>>> {
    read(answer).filter(|all| all.len() == records).ok_or_else(|| unexpected_reply(answer))
}

/// The exclusive lease and the counts in a key's record.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    exclusive: Option<LeaseInfo>,
    permits: u64,
    limit: u32,
    waiters: u64,
}

impl Totals {
    fn summary(self) -> KeySummary {
        let mut summary = KeySummary::default();
        summary.exclusive = self.exclusive;
        summary.permits = self.permits;
        summary.limit = Limit::new(self.limit).ok();
        summary
    }

    /// The state of the key. `None` if it has shared leases or waiters, which are only counted
    /// here.
    pub(crate) fn state(self) -> Option<KeyState> {
        let whole = self.permits == 0 && self.waiters == 0;
        whole
            .then(|| KeyState { leases: self.exclusive.into_iter().collect(), waiters: Vec::new() })
    }
}

fn read(answer: &Value) -> Option<Vec<Result<Totals>>> {
    let Value::Array(parts) = answer else {
        return None;
    };
    let (now, each) = parts.split_first()?;
    let now = number(now)?;
    each.iter().map(|key| read_one(key, now)).collect()
}

fn read_one(answer: &Value, now: u64) -> Option<Result<Totals>> {
    let Value::Array(parts) = answer else {
        return match answer {
            Value::Int(SUMMARY_NONE) => Some(Ok(Totals::default())),
            failed => Some(Err(caught(text(failed)?))),
        };
    };

    let exclusive = match parts.first()? {
        Value::Int(SUMMARY_NONE) => None,
        lease => Some(reply::lease_info(lease, now)?),
    };

    let at = |place| number(parts.get(place)?);
    let limit = u32::try_from(at(2)?).ok()?;
    Some(Ok(Totals { exclusive, permits: at(1)?, limit, waiters: at(3)? }))
}

//! Parses the reply of `inspect.lua`: the leases and waiters of one key.

use leasehold::{FencingToken, Holder, KeyState, LeaseInfo, Limit, Mode, Result, WaiterInfo};
use redis::Value;

use super::{ServerTime, array, number, small_number, text, time_between};
use crate::{error::unexpected_reply, scripts::constants};

/// Parses the reply of `inspect.lua`. The leases are sorted by token.
pub(crate) fn inspected(reply: &Value) -> Result<KeyState> {
    key_state(reply).ok_or_else(|| unexpected_reply(reply))
}

fn key_state(reply: &Value) -> Option<KeyState> {
    let [now, leases, waiters, ..] = array(reply)? else { return None };
    let now = number(now)?;

    let leases = array(leases)?.iter().map(|lease| lease_info(lease, now));
    let mut leases: Vec<_> = leases.collect::<Option<_>>()?;
    leases.sort_by_key(|lease| lease.token);

    let waiters = array(waiters)?.iter().map(|waiter| waiter_info(waiter, now));
    Some(KeyState { leases, waiters: waiters.collect::<Option<_>>()? })
}

/// Parses one lease, as `inspect.lua` and `summary.lua` describe it.
pub(crate) fn lease_info(lease: &Value, now: ServerTime) -> Option<LeaseInfo> {
    let [permits, limit, token, expiry, granted_at, hold, holder, ..] = array(lease)? else {
        return None;
    };

    let holder = Holder::decode(text(holder)?);
    let remaining = number(expiry).map(|expiry| time_between(now, expiry));
    // Another library's lock on a plain key has no token, and perhaps no expiry.
    if holder.is_foreign() {
        return Some(LeaseInfo::foreign(holder, remaining));
    }

    let (mode, permits) = mode_and_permits(permits, limit)?;
    Some(LeaseInfo {
        holder,
        mode,
        permits,
        token: FencingToken::new(number(token)?)?,
        remaining: remaining?,
        age: time_between(number(granted_at)?, now),
        released: text(hold)? == constants::HOLD_RELEASED,
    })
}

fn waiter_info(waiter: &Value, now: ServerTime) -> Option<WaiterInfo> {
    let [permits, limit, queued_at, holder, ..] = array(waiter)? else { return None };
    let (mode, permits) = mode_and_permits(permits, limit)?;
    Some(WaiterInfo {
        holder: Holder::decode(text(holder)?),
        mode,
        permits,
        waited: time_between(number(queued_at)?, now),
    })
}

/// The scripts send 0 permits for an exclusive lease, which the API counts as one permit. They send
/// a limit of 0 for no limit.
fn mode_and_permits(permits: &Value, limit: &Value) -> Option<(Mode, u32)> {
    let limit = small_number(limit)?;
    Some(match small_number(permits)? {
        0 => (Mode::Exclusive, 1),
        permits => (Mode::Shared { limit: Limit::new(limit).unwrap_or(Limit::UNLIMITED) }, permits),
    })
}

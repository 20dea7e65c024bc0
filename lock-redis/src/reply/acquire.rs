//! Parses the reply of `acquire.lua`, and of the scripts that reply in the same way.

use leasehold::{Contention, ContentionReason, Error, FencingToken, Holder, Result, Ttl};
use redis::Value;

use super::{ServerTime, duration, id_reused, number, small_number, text, time_between};
use crate::{
    error::{RetryCause, unexpected_reply},
    scripts::constants,
};

/// The reply of `acquire.lua`. [`Contention`] is boxed, or every grant would be as large.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AcquireReply {
    /// Granted with this token, for `ttl` from `now`.
    Granted { now: ServerTime, token: FencingToken, ttl: Ttl },
    /// Not granted, and not queued.
    Held { now: ServerTime, held: Box<Contention> },
    /// The request is in the queue.
    Waiting {
        now: ServerTime,
        /// How many waiters are ahead of it.
        ahead: u64,
        held: Box<Contention>,
        /// Whether this call has added it to the queue.
        is_new: bool,
    },
}

impl AcquireReply {
    /// The server's time of the reply.
    pub(crate) const fn now(&self) -> ServerTime {
        let (Self::Granted { now, .. } | Self::Held { now, .. } | Self::Waiting { now, .. }) = self;
        *now
    }
}

/// Parses the reply to a request for `ttl`, whether that was granted or not.
pub(crate) fn acquired(reply: &Value, ttl: Ttl) -> Result<AcquireReply> {
    let malformed = || unexpected_reply(reply);
    let Value::Array(parts) = reply else {
        return parse_fast_grant(reply, ttl).ok_or_else(malformed);
    };

    let (code, fields) = parts.split_first().ok_or_else(malformed)?;
    let parsed = match number(code).ok_or_else(malformed)? {
        constants::ACQUIRE_GRANTED => parse_granted(fields),
        constants::ACQUIRE_HELD => parse_held(fields),
        code @ (constants::ACQUIRE_QUEUED | constants::ACQUIRE_STILL_QUEUED) => {
            parse_waiting(code, fields)
        }
        constants::ACQUIRE_ID_REUSED => return Err(id_reused()),
        constants::ACQUIRE_LIMIT_MISMATCH => {
            let limit_in_use = fields.first().and_then(small_number).ok_or_else(malformed)?;
            return Err(Error::limit_mismatch(limit_in_use));
        }
        // The server is in another epoch, as after a restart. The script has done nothing.
        constants::ACQUIRE_WRONG_EPOCH => return Err(RetryCause::Outdated.error()),
        _ => return Err(malformed()),
    };
    parsed.ok_or_else(malformed)
}

/// The scripts' fast paths reply with the server's time alone, which is also the token.
fn parse_fast_grant(reply: &Value, ttl: Ttl) -> Option<AcquireReply> {
    let now = number(reply)?;
    Some(AcquireReply::Granted { now, token: FencingToken::new(now)?, ttl })
}

fn parse_granted(fields: &[Value]) -> Option<AcquireReply> {
    let [now, token, ttl, ..] = fields else { return None };
    Some(AcquireReply::Granted {
        now: number(now)?,
        token: FencingToken::new(number(token)?)?,
        ttl: Ttl::new(duration(ttl)?).ok()?,
    })
}

fn parse_held(fields: &[Value]) -> Option<AcquireReply> {
    let [now, rest @ ..] = fields else { return None };
    let now = number(now)?;
    Some(AcquireReply::Held { now, held: parse_contention(rest, now)? })
}

fn parse_waiting(code: u64, fields: &[Value]) -> Option<AcquireReply> {
    let [now, ahead, rest @ ..] = fields else { return None };
    let now = number(now)?;
    Some(AcquireReply::Waiting {
        now,
        ahead: number(ahead)?,
        held: parse_contention(rest, now)?,
        is_new: code == constants::ACQUIRE_QUEUED,
    })
}

/// Parses `reason, retry after, granted at, holders...`. The two times are empty if unknown.
fn parse_contention(fields: &[Value], now: ServerTime) -> Option<Box<Contention>> {
    let mut fields = fields.iter();
    let reason = match number(fields.next()?)? {
        constants::REASON_LEASE => ContentionReason::Lease,
        constants::REASON_QUEUE => ContentionReason::Queue,
        constants::REASON_QUARANTINE => ContentionReason::Quarantine,
        _ => return None,
    };
    let retry_after = fields.next().and_then(duration);
    let granted_at = fields.next().and_then(number);
    let held_for = granted_at.map(|granted_at| time_between(granted_at, now));

    // An anonymous holder would tell the caller nothing.
    let holders = fields.filter_map(text).map(Holder::decode);
    let holders = holders.filter(|holder| *holder != Holder::anonymous()).collect();
    Some(Box::new(Contention { reason, retry_after, holders, held_for }))
}

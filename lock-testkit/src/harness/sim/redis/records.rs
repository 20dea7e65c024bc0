//! Parses the records that Leasehold stores on a server. See `docs/internals/protocol.md` for the
//! formats.

use std::ops::Range;

use super::process::{Data, Entry, Value, text};

// The byte positions of a lock record's fixed-width fields, and of the rest that follows them.
const TOKEN: Range<usize> = 31..47;
const EXPIRY: Range<usize> = 48..64;
const GRANTED: Range<usize> = 65..81;
const LEASE_ID: Range<usize> = 130..162;
const TAIL_START: usize = 163;

/// A live lease on a server.
#[derive(Clone, Copy, Debug)]
pub struct StoredLease<'a> {
    /// Its id, in hex digits.
    pub id: &'a str,
    /// Its fencing token.
    pub token: u64,
    /// Its expiry, or the end of its minimum hold once it has no holder, in µs on the server's
    /// clock.
    pub expires: u64,
    /// Whether it was released or has expired, and stays only for its minimum hold.
    pub is_released: bool,
    /// How many permits it has. Zero if it is exclusive.
    pub permits: u32,
    /// The holder's label, host and process, separated by tabs.
    pub holder: &'a str,
}

impl StoredLease<'_> {
    /// Applies the stored minimum hold. With a leading zero, that is the lease's own duration, and
    /// the stored expiry is the end of the hold.
    fn with_hold(mut self, granted: &str, hold: &str, time: u64) -> Option<Self> {
        if let Some(duration) = hold.strip_prefix('0').filter(|digits| !digits.is_empty()) {
            match granted.parse::<u64>().ok()? + duration.parse::<u64>().ok()? {
                expires if expires > time && !self.is_released => self.expires = expires,
                _ => self.is_released = true,
            }
        }
        Some(self)
    }
}

/// Whether a server records its epoch under this key.
pub(super) fn is_epoch_key(name: &[u8]) -> bool {
    text(name).split('{').next().is_some_and(|name| name.ends_with(":life"))
}

/// Returns the id of the epoch stored under `epoch_key`, if that epoch is open.
pub(super) fn open_epoch<'a>(data: &'a Data, epoch_key: &[u8], now: i64) -> Option<&'a str> {
    let Value::Text(value) = &data.get(epoch_key, now)?.value else { return None };
    let mut fields = text(value).split(' ');
    fields.next().filter(|_| fields.nth(1) == Some("0"))
}

/// Returns the leases in a lock record or plain key that are live at server time `time`, in µs.
pub(super) fn leases<'a>(data: &'a Data, name: &[u8], time: u64) -> Vec<StoredLease<'a>> {
    let now = (time / 1_000).try_into().unwrap_or(i64::MAX);
    let Some(Entry { value: Value::Text(value), expires }) = data.get(name, now) else {
        return Vec::new();
    };

    let mut leases = match text(value).starts_with("lh1 ") {
        true => {
            let exclusive = exclusive_lease(text(value), time);
            exclusive.into_iter().chain(shared_leases(data, name, now, time)).collect()
        }
        false => Vec::from_iter(
            expires.and_then(|last_millis| plain_lease(text(value), last_millis, time)),
        ),
    };
    leases.retain(|lease| lease.expires > time);
    leases
}

fn exclusive_lease(record: &str, time: u64) -> Option<StoredLease<'_>> {
    let [hold, _extras, holder] = words(record.get(TAIL_START..)?)?;
    let token = record.get(TOKEN)?.parse().ok()?;
    let expires = record.get(EXPIRY)?.parse().ok()?;
    let id = record.get(LEASE_ID)?;
    StoredLease { id, token, expires, is_released: hold == "r", permits: 0, holder }.with_hold(
        record.get(GRANTED)?,
        hold,
        time,
    )
}

/// Shared leases are stored beside the record: details in a hash, and expiries in a sorted set.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the scores are times")]
fn shared_leases<'a>(data: &'a Data, record: &[u8], now: i64, time: u64) -> Vec<StoredLease<'a>> {
    let sibling =
        |suffix: &[u8]| data.get(&[record, suffix].concat(), now).map(|entry| &entry.value);
    let (Some(Value::Hash(details)), Some(Value::Sorted(expiries))) =
        (sibling(b":s"), sibling(b":x"))
    else {
        return Vec::new();
    };

    let leases = details.iter().filter_map(|(id, details)| {
        let [permits, _limit, token, granted, hold, holder] = words(text(details))?;
        let token = token.parse().ok()?;
        let permits = permits.parse().ok()?;
        let expires = *expiries.get(id)? as u64;
        StoredLease { id: text(id), token, expires, is_released: hold == "r", permits, holder }
            .with_hold(granted, hold, time)
    });
    leases.collect()
}

/// `last_millis` is the last millisecond in which the key exists.
fn plain_lease(value: &str, last_millis: i64, time: u64) -> Option<StoredLease<'_>> {
    let [id, token, granted, hold, state, holder] = words(value)?;
    let token = token.parse().ok()?;
    let expires = u64::try_from(last_millis + 1).ok()? * 1_000;
    StoredLease { id, token, expires, is_released: state == "r", permits: 0, holder }
        .with_hold(granted, hold, time)
}

/// Splits `text` at spaces into exactly `N` fields, the last of which takes the remainder.
#[must_use]
pub fn words<const N: usize>(text: &str) -> Option<[&str; N]> {
    let mut parts = text.splitn(N, ' ');
    let mut fields = [""; N];
    for field in &mut fields {
        *field = parts.next()?;
    }
    Some(fields)
}

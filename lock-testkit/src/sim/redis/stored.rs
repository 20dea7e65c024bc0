//! Reads what Leasehold stores on a server, in the formats of `docs/internals/protocol.md`.

use super::process::{Data, Entry, Value, text};

/// A live lease on a server.
#[derive(Clone, Copy, Debug)]
pub struct StoredLease<'a> {
    /// Its id, in hex digits.
    pub id: &'a str,
    /// Its fencing token.
    pub token: u64,
    /// Its end, in µs of the server's clock.
    pub expires: u64,
    /// Whether it was released, and stays only for its minimum hold.
    pub is_released: bool,
    /// How many permits it has. Zero if it is exclusive.
    pub permits: u32,
    /// Label, host and process, with tabs between them.
    pub holder: &'a str,
}

/// Whether this is the name under which a server records its epoch.
pub(super) fn is_life(name: &[u8]) -> bool {
    text(name).split('{').next().is_some_and(|name| name.ends_with(":life"))
}

/// The id of the epoch under this name, if that epoch is open.
pub(super) fn open_epoch<'a>(data: &'a Data, life: &[u8], now: i64) -> Option<&'a str> {
    let Value::Text(value) = &data.get(life, now)?.value else { return None };
    let mut words = text(value).split(' ');
    words.next().filter(|_| words.nth(1) == Some("0"))
}

/// The leases under the name of a record or of a plain key, when the server's clock shows `time`.
pub(super) fn leases<'a>(data: &'a Data, name: &[u8], time: u64) -> Vec<StoredLease<'a>> {
    let now = (time / 1_000).try_into().unwrap_or(i64::MAX);
    let Some(Entry { value: Value::Text(value), expires }) = data.get(name, now) else {
        return Vec::new();
    };
    let mut all = match text(value).starts_with("lh1 ") {
        true => exclusive(text(value)).into_iter().chain(shared(data, name, now)).collect(),
        false => Vec::from_iter(expires.and_then(|last| plain(text(value), last))),
    };
    all.retain(|lease| lease.expires > time);
    all
}

fn exclusive(record: &str) -> Option<StoredLease<'_>> {
    let [hold, _extras, holder] = words(record.get(163..)?)?;
    let (token, expires) = (record.get(31..47)?.parse().ok()?, record.get(48..64)?.parse().ok()?);
    let id = record.get(130..162)?;
    Some(StoredLease { id, token, expires, is_released: hold == "r", permits: 0, holder })
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the scores are times")]
fn shared<'a>(data: &'a Data, record: &[u8], now: i64) -> Vec<StoredLease<'a>> {
    let beside = |suffix: &[u8]| data.get(&[record, suffix].concat(), now).map(|it| &it.value);
    let (Some(Value::Hash(details)), Some(Value::Sorted(ends))) = (beside(b":s"), beside(b":x"))
    else {
        return Vec::new();
    };
    let each = details.iter().filter_map(|(id, details)| {
        let [permits, _limit, token, _granted, hold, holder] = words(text(details))?;
        let (token, permits) = (token.parse().ok()?, permits.parse().ok()?);
        let expires = *ends.get(id)? as u64;
        Some(StoredLease {
            id: text(id),
            token,
            expires,
            is_released: hold == "r",
            permits,
            holder,
        })
    });
    each.collect()
}

/// `last`: the last millisecond of the key's life.
fn plain(value: &str, last: i64) -> Option<StoredLease<'_>> {
    let [id, token, _granted, _hold, state, holder] = words(value)?;
    let (token, expires) = (token.parse().ok()?, u64::try_from(last + 1).ok()? * 1_000);
    Some(StoredLease { id, token, expires, is_released: state == "r", permits: 0, holder })
}

/// The first words, and then the rest.
#[must_use]
pub fn words<const N: usize>(text: &str) -> Option<[&str; N]> {
    let (mut words, mut all) = (text.splitn(N, ' '), [""; N]);
    for word in &mut all {
        *word = words.next()?;
    }
    Some(all)
}

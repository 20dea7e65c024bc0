//! The text format of a manifest, which lists a process's leases so that others can reclaim them.
//!
//! A manifest is a *head* and numbered *pieces*. All times are in µs. The head is one line:
//!
//! ```text
//! n1 <written_on_server> <setup> <written_local> <max_remaining> <kind><first>x<last>
//! ```
//!
//! - The server writes the first three words: the format's version, its own time, and who decides a
//!   failover (`sentinels`, `cluster`, `alone`, or the failover margin behind a single address).
//! - `written_local` is the time on the writing process's clock, which also orders its heads.
//! - `max_remaining` is for how long after that any of the leases may last.
//! - `kind` is `plain` or `records`, and `first` and `last` are the numbers of the pieces.
//!
//! A piece never changes. It has two lines for each key of a lease, or one for an ended lease:
//!
//! ```text
//! <token> <until> <min_remaining> <since> <mode> <id, minimum hold and holder>
//! <Redis key>
//! -<id of an ended lease>
//! ```
//!
//! The lease began at `since` and ends at `until`, on the writing process's clock. To allow for
//! renewals, it lasts at least for `min_remaining` after the head was written. The last piece that
//! names an id overrides all earlier ones.
//!
//! A head without `<first>x<last>` begins an *inline* manifest, an older format that is only read.
//! Its leases follow the head, each as `<token> <left> <age> <mode> <id, minimum hold and holder>`
//! and the Redis key, with times that count from `written_on_server`. Its `max_remaining` is only
//! for leases that it does not list.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use leasehold::{LeaseId, Timestamp};

use crate::{
    args::micros,
    config::Stores,
    recovery::{ServerTime, leases::Claim},
};

/// The lines of a claim in a piece that is written at `now`. Neither keys nor holders contain line
/// ends.
pub(crate) fn lines(claim: &Claim, now: Timestamp, min_remaining: Duration) -> String {
    let Claim { token, mode, identity, record, left, age } = claim;
    let until = to_micros(now + *left);
    let since = to_micros(now.before(*age));
    format!("{token} {until} {} {since} {mode} {identity}\n{record}\n", micros(min_remaining))
}

/// Converts a local instant to µs, as stored in manifests.
pub(crate) const fn to_micros(instant: Timestamp) -> u64 {
    instant.as_nanos() / 1_000
}

/// The line in a piece for a lease that is over.
pub(crate) fn removal(id: LeaseId) -> String {
    format!("-{}\n", id.expose_hex())
}

/// Formats the part of a head that this process writes: the words from `<written_local>` on.
pub(crate) fn head(
    written_local: u64,
    max_remaining: Duration,
    stores: Stores,
    pieces: &RangeInclusive<u64>,
) -> String {
    let kind = if stores == Stores::PlainKeys { "plain" } else { "records" };
    format!("{written_local} {} {kind}{}x{}\n", micros(max_remaining), pieces.start(), pieces.end())
}

/// A parsed head. The module's documentation describes the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head<'a> {
    written_on_server: ServerTime,
    pub(crate) written_local: u64,
    max_remaining: u64,
    body: Body<'a>,
}

/// Where a manifest has its leases.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Body<'a> {
    /// In the pieces with these numbers.
    Pieces(RangeInclusive<u64>),
    /// In this text, which follows the head.
    Inline(&'a str),
}

impl<'a> Head<'a> {
    pub(crate) fn read(text: &'a str) -> Option<Self> {
        let (line, after_line) = text.strip_prefix("n1 ")?.split_once('\n')?;
        let words: Vec<_> = line.split(' ').collect();
        let [on_server, _setup, local, max_remaining, kind_and_range] = words[..] else {
            return None;
        };

        // Of `records4x5`, this leaves `4x5`.
        let range = kind_and_range.trim_start_matches(char::is_alphabetic);
        let body = match range.split_once('x') {
            Some((first, last)) => Body::Pieces(first.parse().ok()?..=last.parse().ok()?),
            None => Body::Inline(after_line),
        };

        Some(Self {
            written_on_server: on_server.parse().ok()?,
            written_local: local.parse().ok()?,
            max_remaining: max_remaining.parse().ok()?,
            body,
        })
    }

    /// `None` for an inline manifest.
    pub(crate) fn piece_numbers(&self) -> Option<RangeInclusive<u64>> {
        match &self.body {
            Body::Pieces(numbers) => Some(numbers.clone()),
            Body::Inline(_) => None,
        }
    }

    /// Whether `max_remaining` has elapsed at the server time `now`.
    pub(crate) const fn has_expired(&self, now: ServerTime) -> bool {
        now >= self.written_on_server.saturating_add(self.max_remaining)
    }

    /// The leases that still last at `now` on the server's clock. `pieces` must be all of the
    /// manifest's.
    pub(crate) fn claims<'p>(
        &self,
        pieces: impl Iterator<Item = &'p str>,
        now: ServerTime,
    ) -> Option<Vec<Claim>> {
        let mut claims = match self.body {
            Body::Inline(text) => inline_claims(text)?,
            Body::Pieces(_) => Vec::new(),
        };

        // The last piece that names an id overrides all earlier ones.
        let mut latest = BTreeMap::new();
        for piece in pieces {
            let named = self.read_piece(piece)?;
            latest.extend(named);
        }
        claims.extend(latest.into_values().flatten());

        let passed = Duration::from_micros(now.saturating_sub(self.written_on_server));
        for claim in &mut claims {
            claim.left = claim.left.saturating_sub(passed);
            claim.age = claim.age.saturating_add(passed);
        }
        claims.retain(|claim| !claim.left.is_zero());
        Some(claims)
    }

    /// The claims in a piece by lease id, as of the time the head was written. A lease that has
    /// ended has no claims.
    fn read_piece(&self, piece: &str) -> Option<BTreeMap<String, Vec<Claim>>> {
        let mut named = BTreeMap::<_, Vec<_>>::new();
        let mut lines = piece.lines();
        while let Some(line) = lines.next() {
            if let Some(ended_id) = line.strip_prefix('-') {
                named.entry(ended_id.to_owned()).or_default();
                continue;
            }

            let ([token, until, min_remaining, since], mode_and_identity) = leading_numbers(line)?;
            let left = until.saturating_sub(self.written_local).max(min_remaining);
            let age = self.written_local.saturating_sub(since);
            let claim = claim(token, left, age, mode_and_identity, lines.next()?)?;
            named.entry(claim.id().to_owned()).or_default().push(claim);
        }
        Some(named)
    }
}

/// The claims that follow the head of an inline manifest, as of the time it was written.
fn inline_claims(text: &str) -> Option<Vec<Claim>> {
    let mut claims = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let ([token, left, age], mode_and_identity) = leading_numbers(line)?;
        claims.push(claim(token, left, age, mode_and_identity, lines.next()?)?);
    }
    Some(claims)
}

/// The numbers with which a line begins, and the rest of it.
fn leading_numbers<const N: usize>(mut line: &str) -> Option<([u64; N], &str)> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        let (word, tail) = line.split_once(' ')?;
        *number = word.parse().ok()?;
        line = tail;
    }
    Some((numbers, line))
}

/// Builds a claim from the parts of its two lines.
fn claim(token: u64, left: u64, age: u64, mode_and_identity: &str, record: &str) -> Option<Claim> {
    let (mode, identity) = mode_and_identity.split_once(' ')?;
    Some(Claim {
        record: record.to_owned(),
        identity: identity.to_owned(),
        token,
        left: Duration::from_micros(left),
        age: Duration::from_micros(age),
        mode: mode.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples of the stored format: an inline manifest, and the same leases in pieces.
    const INLINE: &str = "n1 5000000 cluster 7 0 records\n\
        11 1000000 20 x 0a 0 - a label\thost\t1\nlh:{over}\n\
        12 9000000 30 s2.3 0b 0 - \t\t\na plain key\n";
    const HEAD: &str = "n1 5000000 cluster 1000000 9000000 records4x5\n";
    const PIECES: [&str; 2] = [
        "10 99000000 0 5 x 0c 0 - \t\t\n-released\n\
         12 10000000 0 999970 s3.3 0b 0 - \t\t\na plain key\n\
         11 2000000 1000000 999980 x 0a 0 - a label\thost\t1\nlh:{over}\n",
        "12 2000000 9000000 999970 s2.3 0b 0 - \t\t\na plain key\n-0c\n",
    ];

    fn live_claim() -> Claim {
        Claim {
            record: "a plain key".to_owned(),
            identity: "0b 0 - \t\t".to_owned(),
            token: 12,
            left: Duration::from_secs(7),
            age: Duration::from_micros(2_000_030),
            mode: "s2.3".to_owned(),
        }
    }

    /// Parses a manifest 2 s after it was written.
    fn read(text: &str, pieces: &[&str]) -> Option<Vec<Claim>> {
        Head::read(text)?.claims(pieces.iter().copied(), 7_000_000)
    }

    #[test]
    fn both_manifest_formats_yield_only_live_claims() {
        assert_eq!(read(INLINE, &[]), Some(vec![live_claim()]));
        assert_eq!(read(HEAD, &PIECES), Some(vec![live_claim()]));
    }

    #[test]
    fn manifest_is_written_in_the_stored_format() {
        let max_remaining = Duration::from_secs(9);
        let written = head(1_000_000, max_remaining, Stores::Records, &(4..=5));
        assert_eq!(format!("n1 5000000 cluster {written}"), HEAD);

        let claim =
            Claim { left: Duration::from_secs(1), age: Duration::from_micros(30), ..live_claim() };
        let lines = lines(&claim, Timestamp::from_nanos(1_000_000_000), max_remaining);
        assert_eq!(lines + "-0c\n", PIECES[1]);
    }

    #[test]
    fn truncated_manifest_or_unknown_version_is_rejected() {
        assert_eq!(read(INLINE.strip_suffix("a plain key\n").unwrap(), &[]), None);
        assert_eq!(read(&INLINE.replace("n1", "n2"), &[]), None);
    }
}

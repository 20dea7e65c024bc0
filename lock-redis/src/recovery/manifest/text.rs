//! The text format of a manifest, which lists a process's leases.
//!
//! A manifest is a head and numbered pieces. The head is one line,
//! `n1 <written> <setup> <number> <rest> <kind><first>x<last>`, whose first three words the server
//! writes. `number` is the writer's clock, `rest` is for how long all its leases may last, and
//! `kind` is `plain` or `records`. Times are µs.
//!
//! A piece never changes. It has two lines for each key of a lease: `<token> <until> <ahead>
//! <since> <mode> <claim>`, and the Redis key. The lease ends at `until` on the writer's clock, or
//! `ahead` after the head was written if that is later. A line `-<id>` marks a lease as ended. The
//! last piece that lists an id overrides all earlier ones.
//!
//! A head without `<first>x<last>` begins an *inline* manifest, which is read but never written.
//! Its leases follow the head, each as `<token> <left> <age> <mode> <claim>` and the name of its
//! key, with times that count from `written`. Its `rest` is only for leases that it does not list.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use leasehold::{LeaseId, Timestamp};

use crate::{args::micros, config::Stores, recovery::leases::Claim};

/// The lines of a claim in a piece that is written at `now`. Neither keys nor holders contain line
/// ends.
pub(crate) fn lines(claim: &Claim, now: Timestamp, ahead: Duration) -> String {
    let Claim { token, mode, holder, key, left, age } = claim;
    let [until, since] = [now + *left, now.before(*age)].map(number);
    format!("{token} {until} {} {since} {mode} {holder}\n{key}\n", micros(ahead))
}

/// Converts a local instant to µs, as stored in manifests.
pub(crate) const fn number(instant: Timestamp) -> u64 {
    instant.as_nanos() / 1_000
}

/// The line in a piece for a lease that is over.
pub(crate) fn removal(id: LeaseId) -> String {
    format!("-{}\n", id.expose_hex())
}

/// Formats the client's part of a head, which starts at `number`.
pub(crate) fn head(
    number: u64,
    rest: Duration,
    stores: Stores,
    pieces: &RangeInclusive<u64>,
) -> String {
    let kind = if stores == Stores::PlainKeys { "plain" } else { "records" };
    format!("{number} {} {kind}{}x{}\n", micros(rest), pieces.start(), pieces.end())
}

/// A parsed manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest<'a> {
    written: u64,
    pub(crate) number: u64,
    rest: u64,
    /// `None` for an inline manifest.
    pub(crate) pieces: Option<RangeInclusive<u64>>,
    /// The leases of an inline manifest.
    lines: &'a str,
}

impl<'a> Manifest<'a> {
    pub(crate) fn read(text: &'a str) -> Option<Self> {
        let (head, lines) = text.strip_prefix("n1 ")?.split_once('\n')?;
        let [written, _setup, number, rest, kind] = head.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };

        let pieces = match kind.trim_start_matches(char::is_alphabetic).split_once('x') {
            Some((first, last)) => Some(first.parse().ok()?..=last.parse().ok()?),
            None => None,
        };

        let written = written.parse().ok()?;
        let number = number.parse().ok()?;
        let rest = rest.parse().ok()?;
        Some(Self { written, number, rest, pieces, lines })
    }

    /// Whether `rest` has elapsed at the server time `now`.
    pub(crate) const fn has_expired(&self, now: u64) -> bool {
        now >= self.written.saturating_add(self.rest)
    }

    /// The leases that still last at `now` on the server's clock. `pieces` must be all of the
    /// manifest's.
    pub(crate) fn claims<'p>(
        &self,
        pieces: impl Iterator<Item = &'p str>,
        now: u64,
    ) -> Option<Vec<Claim>> {
        let passed = now.saturating_sub(self.written);

        // An inline manifest has its leases right after the head.
        let mut claims = Vec::new();
        let mut lines = self.lines.lines();
        while let Some(line) = lines.next() {
            let ([token, left, age], rest) = numbers(line)?;
            claims.push(claim(token, left, age, passed, rest, lines.next()?)?);
        }

        // The last piece that lists an id overrides all earlier ones.
        let mut latest = BTreeMap::new();
        for piece in pieces {
            let mut lines = piece.lines();
            let mut named = BTreeMap::<_, Vec<_>>::new();
            while let Some(line) = lines.next() {
                if let Some(id) = line.strip_prefix('-') {
                    named.entry(id.to_owned()).or_default();
                    continue;
                }

                let ([token, until, ahead, since], rest) = numbers(line)?;
                let left = until.saturating_sub(self.number).max(ahead);
                let age = self.number.saturating_sub(since);
                let claim = claim(token, left, age, passed, rest, lines.next()?)?;
                named.entry(claim.id().to_owned()).or_default().push(claim);
            }
            latest.extend(named);
        }

        claims.extend(latest.into_values().flatten());
        claims.retain(|claim| !claim.left.is_zero());
        Some(claims)
    }
}

/// The numbers with which a line begins, and the rest of it.
fn numbers<const N: usize>(mut line: &str) -> Option<([u64; N], &str)> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        let (word, rest) = line.split_once(' ')?;
        *number = word.parse().ok()?;
        line = rest;
    }
    Some((numbers, line))
}

/// Parses a claim from a manifest that was written `passed` ago. `rest` holds the mode and the
/// holder.
fn claim(token: u64, left: u64, age: u64, passed: u64, rest: &str, key: &str) -> Option<Claim> {
    let (mode, holder) = rest.split_once(' ')?;
    Some(Claim {
        key: key.to_owned(),
        holder: holder.to_owned(),
        token,
        left: Duration::from_micros(left.saturating_sub(passed)),
        age: Duration::from_micros(age.saturating_add(passed)),
        mode: mode.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples of the stored format: a manifest as `f339d2c` writes it, and the same in pieces.
    const WHOLE: &str = "n1 5000000 cluster 7 0 records\n\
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
            key: "a plain key".to_owned(),
            holder: "0b 0 - \t\t".to_owned(),
            token: 12,
            left: Duration::from_secs(7),
            age: Duration::from_micros(2_000_030),
            mode: "s2.3".to_owned(),
        }
    }

    /// Parses a manifest 2 s after it was written.
    fn read(text: &str, pieces: &[&str]) -> Option<Vec<Claim>> {
        Manifest::read(text)?.claims(pieces.iter().copied(), 7_000_000)
    }

    #[test]
    fn both_manifest_formats_yield_only_live_claims() {
        assert_eq!(read(WHOLE, &[]), Some(vec![live_claim()]));
        assert_eq!(read(HEAD, &PIECES), Some(vec![live_claim()]));
    }

    #[test]
    fn manifest_is_written_in_the_stored_format() {
        let rest = Duration::from_secs(9);
        let written = head(1_000_000, rest, Stores::Records, &(4..=5));
        assert_eq!(format!("n1 5000000 cluster {written}"), HEAD);

        let claim =
            Claim { left: Duration::from_secs(1), age: Duration::from_micros(30), ..live_claim() };
        let lines = lines(&claim, Timestamp::from_nanos(1_000_000_000), rest);
        assert_eq!(lines + "-0c\n", PIECES[1]);
    }

    #[test]
    fn truncated_manifest_or_unknown_version_is_rejected() {
        assert_eq!(read(WHOLE.strip_suffix("a plain key\n").unwrap(), &[]), None);
        assert_eq!(read(&WHOLE.replace("n1", "n2"), &[]), None);
    }
}

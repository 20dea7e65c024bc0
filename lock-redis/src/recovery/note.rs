//! The text of a note, in which a process says what it holds.
//!
//! The first line is `n1 <written> <setup> <number> <rest> <kind>`. The server writes its first
//! three words. `rest` is for how long leases may last that the note does not name, and `kind`
//! is `plain` or `records`. Each lease has two more lines: `<token> <left> <age> <mode> <claim>`,
//! and the name of its key. Times are µs, and count from `written`.

use std::time::Duration;

use crate::{config::Stores, connection::micros};

/// A lease on one key, in the words of `restate.lua`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) key: String,
    /// Its id, minimum hold and holder.
    pub(super) holder: String,
    pub(super) token: u64,
    pub(super) left: Duration,
    pub(super) age: Duration,
    pub(super) mode: String,
}

impl Claim {
    fn numbers(&self) -> String {
        format!("{} {} {}", self.token, micros(self.left), micros(self.age))
    }

    /// The arguments that restate it in this state.
    pub(super) fn args(&self, state: char) -> [String; 3] {
        [self.holder.clone(), format!("{} {state}", self.numbers()), self.mode.clone()]
    }

    /// Its lines in a note. Neither keys nor holders contain line ends.
    pub(super) fn lines(&self) -> String {
        format!("{} {} {}\n{}\n", self.numbers(), self.mode, self.holder, self.key)
    }
}

/// A note from its number on, with these [lines](Claim::lines).
pub(super) fn write(number: u64, rest: Duration, stores: Stores, lines: &str) -> String {
    let kind = if stores == Stores::PlainKeys { "plain" } else { "records" };
    format!("{number} {} {kind}\n{lines}", micros(rest))
}

/// The number of a note, and those of its leases that still last at `now` on the server's clock.
pub(super) fn read(text: &str, now: u64) -> Option<(u64, Vec<Claim>)> {
    let mut lines = text.lines();
    let mut head = lines.next()?.strip_prefix("n1 ")?.split(' ');
    let written: u64 = head.next()?.parse().ok()?;
    let number = head.nth(1)?.parse().ok()?;
    let passed = Duration::from_micros(now.saturating_sub(written));
    let mut claims = Vec::new();
    while let Some(line) = lines.next() {
        let mut words = line.splitn(5, ' ');
        let mut number = || words.next()?.parse().ok();
        let (token, left, age) = (number()?, number()?, number()?);
        let left = Duration::from_micros(left).saturating_sub(passed);
        let age = Duration::from_micros(age) + passed;
        let (mode, holder) = (words.next()?.to_owned(), words.next()?.to_owned());
        claims.push(Claim { key: lines.next()?.to_owned(), holder, token, left, age, mode });
    }
    claims.retain(|claim| !claim.left.is_zero());
    Some((number, claims))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Part of the stored format.
    const STORED: &str = "n1 5000000 cluster 7 0 records\n\
        11 1000000 20 x 0a 0 - a label\thost\t1\nlh:{over}\n\
        12 9000000 30 s2.3 0b 0 - \t\t\na plain key\n";

    #[test]
    fn a_note_is_read_as_of_now() {
        let claim = Claim {
            key: "a plain key".to_owned(),
            holder: "0b 0 - \t\t".to_owned(),
            token: 12,
            left: Duration::from_secs(7),
            age: Duration::from_micros(2_000_030),
            mode: "s2.3".to_owned(),
        };
        assert_eq!(read(STORED, 7_000_000), Some((7, vec![claim])));
    }

    #[test]
    fn a_note_is_written_as_it_is_read() {
        let (number, claims) = read(STORED, 5_000_000).unwrap();
        let lines: String = claims.iter().map(Claim::lines).collect();
        let written = write(number, Duration::ZERO, Stores::Records, &lines);
        assert_eq!(format!("n1 5000000 cluster {written}"), STORED);
    }

    #[test]
    fn a_note_that_is_cut_off_or_of_another_version_is_not_read() {
        assert_eq!(read(STORED.strip_suffix("a plain key\n").unwrap(), 0), None);
        assert_eq!(read(&STORED.replace("n1", "n2"), 0), None);
    }
}

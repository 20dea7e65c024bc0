//! The pub/sub message with which the heartbeat script publishes a change of a registry entry. It
//! keeps the other processes' copies of the registry current between their reads.
//!
//! ```text
//! <entered|left> <epoch start> <TTL> <number of the first piece below>
//! <name of the process>
//! <head of its manifest>
//!
//! <a new piece of that manifest>
//!
//! <the next piece, and so on>
//!
//! ```
//!
//! Times are in µs. `text.rs` describes heads and pieces.

use std::time::Duration;

use crate::recovery::ServerTime;

/// A process has entered or left a server's registry, or its entry has become longer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EntryChange {
    /// Identifies the server, since a Cluster forwards each message to all its nodes.
    pub(crate) epoch_start: ServerTime,
    pub(crate) name: String,
    pub(super) kind: ChangeKind,
    /// How long the entry lasts, or would have lasted if the process had not left.
    pub(super) ttl: Duration,
    pub(super) head: String,
    /// The number of the first of `pieces`.
    pub(super) first_piece: u64,
    pub(super) pieces: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeKind {
    /// The entry is new, or has become longer.
    Entered,
    Left,
}

impl EntryChange {
    /// Parses a message. `None` if it is malformed.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once(' ')?;
        let kind = match kind {
            "entered" => ChangeKind::Entered,
            "left" => ChangeKind::Left,
            _ => return None,
        };

        let (numbers, rest) = rest.split_once('\n')?;
        let [start, ttl, first_piece] = numbers.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (name, rest) = rest.split_once('\n')?;
        // The split takes the last line end from the head and from each piece, so put it back.
        let mut parts = rest.split_terminator("\n\n").map(|part| format!("{part}\n"));

        Some(Self {
            epoch_start: start.parse().ok()?,
            name: name.to_owned(),
            kind,
            ttl: Duration::from_micros(ttl.parse().ok()?),
            head: parts.next()?,
            first_piece: first_piece.parse().ok()?,
            pieces: parts.collect(),
        })
    }
}

//! The message with which the heartbeat script publishes a change of a registry entry.
//!
//! It begins with three lines: `entered` or `left` followed by `<epoch start> <TTL> <number of the
//! first piece>`, the name of the process, and the head of its manifest. An empty line follows
//! them, and each new piece of that manifest. Times are in µs.

use std::time::Duration;

/// A process has entered or left a server's registry, or its entry has become longer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EntryChange {
    /// Identifies the server, since a Cluster forwards each message to all its nodes.
    pub(crate) epoch_start: u64,
    pub(crate) name: String,
    pub(super) has_left: bool,
    /// How long the entry lasts, or would have lasted if the process had not left.
    pub(super) ttl: Duration,
    pub(super) manifest: String,
    pub(super) first_piece: u64,
    pub(super) pieces: Vec<String>,
}

impl EntryChange {
    pub(crate) fn read(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once(' ')?;
        let has_left = match kind {
            "entered" => false,
            "left" => true,
            _ => return None,
        };

        let (numbers, rest) = rest.split_once('\n')?;
        let [start, ttl, first_piece] = numbers.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (name, rest) = rest.split_once('\n')?;
        let mut parts = rest.split_terminator("\n\n").map(|part| format!("{part}\n"));

        Some(Self {
            epoch_start: start.parse().ok()?,
            name: name.to_owned(),
            has_left,
            ttl: Duration::from_micros(ttl.parse().ok()?),
            manifest: parts.next()?,
            first_piece: first_piece.parse().ok()?,
            pieces: parts.collect(),
        })
    }
}

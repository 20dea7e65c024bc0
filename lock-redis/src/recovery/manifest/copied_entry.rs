//! [`CopiedEntry`]: this process's copy of another process's registry entry and manifest.
//!
//! A manifest is a head, which names a range of pieces, and those pieces (see `text.rs`). They
//! arrive separately, so the copy keeps the last head whose pieces it has until it also has those
//! of the new one.

use std::{mem, ops::RangeInclusive};

use leasehold::Timestamp;

use super::{pieces::Pieces, text::Manifest};

#[derive(Debug, Default)]
pub(super) struct CopiedEntry {
    /// Until when the process may hold leases.
    pub(super) until: Timestamp,
    /// The latest head as the server sent it, which is empty if the process has no manifest.
    pub(super) head: String,
    /// The head to use until all pieces of the latest one have arrived.
    previous_head: Option<String>,
    pub(super) pieces: Pieces,
    /// When a pub/sub message last changed this entry, if that was after the registry was read.
    pub(super) published: Option<Timestamp>,
}

/// The number that orders a process's heads. `None`, which is less than any number, if there is no
/// valid head.
pub(super) fn head_number(head: &str) -> Option<u64> {
    Some(Manifest::read(head)?.number)
}

/// The numbers of the pieces that a head names, if it has such a range.
pub(super) fn piece_numbers(head: &str) -> Option<RangeInclusive<u64>> {
    Manifest::read(head)?.pieces
}

impl CopiedEntry {
    /// Adopts this head if it is later than the known one, and drops what is outdated.
    pub(super) fn add_head(&mut self, head: String) {
        if head_number(&head) > head_number(&self.head) {
            self.set_head(head);
        }
        self.prune();
    }

    /// Replaces the head. The old one becomes the fallback if this copy has all its pieces.
    pub(super) fn set_head(&mut self, head: String) {
        let previous = mem::replace(&mut self.head, head);
        if self.has_pieces_of(&previous) {
            self.previous_head = if previous.is_empty() { None } else { Some(previous) };
        }
    }

    fn has_pieces_of(&self, head: &str) -> bool {
        piece_numbers(head).is_none_or(|numbers| self.pieces.has_all(&numbers))
    }

    /// Whether this copy has all pieces of the latest head.
    pub(super) fn is_complete(&self) -> bool {
        self.has_pieces_of(&self.head)
    }

    /// Whether pieces of the latest head are missing, and there is no earlier head to use.
    pub(super) fn lacks_usable_head(&self) -> bool {
        self.previous_head.is_none() && !self.is_complete()
    }

    /// The head to upload to a server that has lost the registry. That is the previous one while
    /// the latest is incomplete, since [`prune`](Self::prune) drops it afterwards.
    pub(super) fn usable_head(&self) -> &str {
        match &self.previous_head {
            Some(previous) if self.has_pieces_of(previous) => previous,
            _ => &self.head,
        }
    }

    /// Drops outdated pieces and the previous head, once the latest head is complete.
    pub(super) fn prune(&mut self) {
        if !self.is_complete() {
            return;
        }

        // A head that names no pieces needs none of them.
        let first_needed = piece_numbers(&self.head).map(|numbers| *numbers.start());
        while first_needed.is_none_or(|needed| self.pieces.first_number() < needed) {
            if self.pieces.pop_first().is_none() {
                break;
            }
        }
        self.previous_head = None;
    }

    /// The number of the piece after which reading continues. That is 0, before the first piece, if
    /// the head names pieces that come before those of this copy.
    pub(super) fn last_piece(&self) -> u64 {
        let lacks_start = piece_numbers(&self.head)
            .is_some_and(|numbers| *numbers.start() < self.pieces.first_number());
        if lacks_start { 0 } else { self.pieces.last_number() }
    }
}

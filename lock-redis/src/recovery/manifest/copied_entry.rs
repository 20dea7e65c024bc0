//! [`CopiedEntry`]: this process's copy of another process's registry entry and manifest.
//!
//! A manifest is a head, which names a range of pieces, and those pieces (see `text.rs`). They
//! arrive separately, so the copy keeps the last head whose pieces it has until it also has those
//! of the new one.

use std::ops::RangeInclusive;

use leasehold::Timestamp;

use super::{pieces::Pieces, text::Head};

#[derive(Debug, Default)]
pub(super) struct CopiedEntry {
    /// Until when the process may hold leases.
    pub(super) until: Timestamp,
    /// The latest head as the server sent it. `None` if the process has no manifest.
    pub(super) head: Option<String>,
    /// The head to use until all pieces of the latest one have arrived.
    previous_head: Option<String>,
    pub(super) pieces: Pieces,
    /// When a pub/sub message last changed this entry, if that was after the registry was read.
    pub(super) published: Option<Timestamp>,
}

/// The number that orders a process's heads. `None` for a head in an unknown format.
pub(super) fn head_number(head: &str) -> Option<u64> {
    Some(Head::read(head)?.written_local)
}

/// The numbers of the pieces that a head names, if it has such a range.
pub(super) fn piece_numbers(head: &str) -> Option<RangeInclusive<u64>> {
    Head::read(head)?.piece_numbers()
}

impl CopiedEntry {
    /// Adopts this head if it is later than the known one, and drops what is outdated.
    pub(super) fn add_head(&mut self, head: Option<String>) {
        let known = self.head.as_deref().and_then(head_number);
        let offered = head.as_deref().and_then(head_number);
        if offered.is_some_and(|offered| known.is_none_or(|known| offered > known)) {
            self.set_head(head);
        }
        self.prune();
    }

    /// Replaces the head. The old one becomes the fallback if it is complete.
    pub(super) fn set_head(&mut self, head: Option<String>) {
        if self.is_complete() {
            self.previous_head = self.head.take();
        }
        self.head = head;
    }

    /// The pieces that the latest head names, if any.
    fn needed_pieces(&self) -> Option<RangeInclusive<u64>> {
        piece_numbers(self.head.as_deref()?)
    }

    /// Whether no piece of the latest head is missing.
    pub(super) fn is_complete(&self) -> bool {
        self.needed_pieces().is_none_or(|numbers| self.pieces.has_all(&numbers))
    }

    /// Whether pieces of the latest head are missing, and no earlier head is kept.
    pub(super) fn is_incomplete_without_fallback(&self) -> bool {
        !self.is_complete() && self.previous_head.is_none()
    }

    /// The head to upload to a server that has lost the registry: the fallback while that is kept
    /// and still has its pieces, and otherwise the latest one, even if it is incomplete.
    pub(super) fn head_to_upload(&self) -> Option<&str> {
        let has_pieces =
            |head: &&str| piece_numbers(head).is_none_or(|numbers| self.pieces.has_all(&numbers));
        self.previous_head.as_deref().filter(has_pieces).or(self.head.as_deref())
    }

    /// Drops outdated pieces and the previous head, once the latest head is complete.
    pub(super) fn prune(&mut self) {
        if !self.is_complete() {
            return;
        }
        match self.needed_pieces() {
            Some(numbers) => self.pieces.drop_before(*numbers.start()),
            None => self.pieces.drop_all(),
        }
        self.previous_head = None;
    }

    /// The number of the piece after which reading continues. `None` if it must start again,
    /// because the head names pieces that come before those of this copy.
    pub(super) fn resume_after(&self) -> Option<u64> {
        let lacks_start = self
            .needed_pieces()
            .is_some_and(|numbers| *numbers.start() < self.pieces.first_number());
        (!lacks_start).then(|| self.pieces.last_number())
    }
}

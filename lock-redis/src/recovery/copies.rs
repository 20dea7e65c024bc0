//! What a process remembers of the others, so that it can restore a list that the server has lost.

use std::{collections::BTreeMap, mem, time::Duration};

use leasehold::{Timestamp, runtime::Entropy};

use super::{note::Note, pieces::Pieces};
use crate::args::micros;

/// About how many processes read the whole list in each heartbeat.
const REMEMBER: f64 = 32.0;

/// How old the remembered list is at least before it is read again. During a quarantine, heartbeats
/// come much faster.
const FRESH: Duration = Duration::from_secs(2);

/// The other processes, by their names.
#[derive(Debug, Default)]
pub(super) struct Copies {
    all: BTreeMap<String, Copy>,
    /// When the list was read, or that was left to others.
    read: Option<Timestamp>,
    /// The same as an argument of `roll.lua`. Empty unless each process came with its note.
    pub(super) origin: String,
}

#[derive(Debug, Default)]
struct Copy {
    /// Until when it may hold leases.
    until: Timestamp,
    note: String,
    /// The note before that. It stands in while pieces of the later one are on their way.
    before: String,
    pieces: Pieces,
}

impl Copy {
    fn is_whole(&self, note: &str) -> bool {
        Note::read(note).and_then(|note| note.pieces).is_none_or(|it| self.pieces.has_all(&it))
    }

    /// Drops what a whole note no longer needs.
    fn tidy(&mut self) {
        if self.is_whole(&self.note) {
            let numbers = Note::read(&self.note).and_then(|note| note.pieces);
            let first = numbers.map_or(u64::MAX, |numbers| *numbers.start());
            while self.pieces.first() < first && self.pieces.pop_first().is_some() {}
            self.before.clear();
        }
    }
}

impl Copies {
    /// Whether this process should ask for the whole list this time. A draw that it loses lasts as
    /// long as a reading: heartbeats are many times as frequent while the server is closed.
    pub(super) fn are_due(&mut self, now: Timestamp, entropy: &dyn Entropy) -> bool {
        if self.read.is_some_and(|read| now.since(read) < FRESH) {
            return false;
        }
        let is_drawn = self.all.is_empty() || entropy.unit() * (self.all.len() as f64) < REMEMBER;
        if !is_drawn {
            self.read = Some(now);
        }
        is_drawn
    }

    /// Replaces the list: each process, until when it may hold leases, and its note.
    pub(super) fn replace(
        &mut self,
        listed: impl Iterator<Item = (String, Timestamp, String)>,
        now: Timestamp,
    ) {
        let mut known = mem::take(&mut self.all);
        for (name, until, note) in listed {
            let mut copy = known.remove(&name).unwrap_or_default();
            copy.until = until;
            if copy.note != note {
                copy.before = mem::replace(&mut copy.note, note);
            }
            copy.tidy();
            self.all.insert(name, copy);
        }
        self.read = Some(now);
    }

    /// Adds a note, and pieces of it from the number `first` on.
    pub(super) fn add(&mut self, name: &str, note: String, first: u64, pieces: Vec<String>) {
        let copy = self.all.entry(name.to_owned()).or_default();
        (first..).zip(pieces).for_each(|(number, text)| copy.pieces.push(number, text));
        let number = |text| Note::read(text).map(|note| note.number);
        if number(&note) > number(&copy.note) {
            copy.before = mem::replace(&mut copy.note, note);
        }
        copy.tidy();
    }

    /// The processes of whose notes pieces are missing here.
    pub(super) fn incomplete(&self) -> Vec<String> {
        let incomplete = self.all.iter().filter(|(_, copy)| !copy.is_whole(&copy.note));
        incomplete.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn note(&self, name: &str) -> &str {
        self.all.get(name).map_or("", |copy| &copy.note)
    }

    /// The piece after which the copy of a note goes on. Zero if it must be read from its
    /// beginning.
    pub(super) fn last_piece(&self, name: &str) -> u64 {
        let Some(Copy { note, pieces, .. }) = self.all.get(name) else { return 0 };
        let numbers = Note::read(note).and_then(|note| note.pieces);
        if numbers.is_some_and(|it| *it.start() < pieces.first()) { 0 } else { pieces.last() }
    }

    pub(super) fn pieces(&self, name: &str) -> Option<&Pieces> {
        self.all.get(name).map(|copy| &copy.pieces)
    }

    /// Each process, followed by the time for which it may hold leases, and its note.
    pub(super) fn args(&self, now: Timestamp) -> impl Iterator<Item = String> {
        self.live(now).flat_map(move |(name, copy)| {
            let stands_in = !copy.before.is_empty() && copy.is_whole(&copy.before);
            let note = if stands_in { &copy.before } else { &copy.note };
            [name.clone(), micros(copy.until.since(now)).to_string(), note.clone()]
        })
    }

    /// Whether a process that may still hold leases is missing from this list.
    pub(super) fn know_more(&self, listed: &[(String, u64)], now: Timestamp) -> bool {
        self.live(now).any(|(name, _)| listed.iter().all(|(other, _)| other != name))
    }

    fn live(&self, now: Timestamp) -> impl Iterator<Item = (&String, &Copy)> {
        self.all.iter().filter(move |(_, copy)| copy.until > now)
    }
}

//! What a process remembers between two roll calls.

use std::time::Duration;

use leasehold::{Timestamp, runtime::Entropy};

use crate::{
    connection::micros,
    reply::{Entry, Listed},
};

/// About how many processes remember all others, so that they can restore a list that the server
/// has lost.
const REMEMBER: f64 = 32.0;

/// How old the remembered list is at least before it is read again. During a quarantine, heartbeats
/// come much faster.
const FRESH: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Until when the server lists this process, in the server's own words.
    listed: String,
    /// The other processes, until when they may hold leases, and their notes.
    others: Vec<(String, Timestamp, String)>,
    /// When they were read.
    others_read: Option<Timestamp>,
    /// How many notes this process has written.
    pub(super) notes: u64,
    /// The absent processes whose leases must be restated, with their notes.
    pub(super) absent: Vec<(String, String)>,
    /// Those for which that is done, as an argument of the next call.
    pub(super) restated_for: String,
    /// The mark of the last epoch in which this process was listed, and when that epoch was first
    /// recorded.
    epoch: (String, u64),
    /// When the server was last seen to be in that epoch.
    pub(super) epoch_checked: Timestamp,
    /// The latest time seen on a server's clock, and when that was.
    latest: (u64, Timestamp),
    /// The name on the server of the list that was read last. Empty at first.
    pub(super) list: String,
    /// Since when the list can't be used because its slot is being migrated.
    pub(super) open_since: Option<Timestamp>,
}

impl Memory {
    /// When a server listed this process last.
    pub(super) const fn last_listed(&self) -> Timestamp {
        self.latest.1
    }

    /// When the last epoch was first recorded, if it is not the one with this mark.
    pub(super) fn since_before(&self, mark: &str) -> Option<u64> {
        let (before, since) = &self.epoch;
        (!before.is_empty() && before != mark).then_some(*since)
    }

    /// Whether the server keeps its list under another name than before.
    pub(super) fn has_another_list(&self, name: &str) -> bool {
        !self.list.is_empty() && self.list != name
    }

    /// Takes the time until which this process is listed. It is unknown until the server answers
    /// again.
    pub(super) fn take_listed(&mut self) -> String {
        std::mem::take(&mut self.listed)
    }

    /// The time that the server's clock should show now. Zero if it was never seen.
    pub(super) fn latest(&self, now: Timestamp) -> u64 {
        let (latest, seen) = self.latest;
        if latest == 0 { 0 } else { latest + micros(now.since(seen)) }
    }

    /// Whether this process should ask for the whole list this time.
    pub(super) fn asks_for_others(&self, now: Timestamp, entropy: &dyn Entropy) -> bool {
        self.others_read.is_none_or(|read| now.since(read) >= FRESH)
            && (self.others.is_empty() || entropy.unit() * (self.others.len() as f64) < REMEMBER)
    }

    /// The other processes, each followed by the time for which it may hold leases, and its note.
    pub(super) fn others(&self, now: Timestamp) -> impl Iterator<Item = String> {
        let live = self.others.iter().filter(move |(_, until, _)| *until > now);
        live.flat_map(move |(name, until, note)| {
            [name.clone(), micros(until.since(now)).to_string(), note.clone()]
        })
    }

    /// Whether a process that may still hold leases is missing from this list.
    pub(super) fn knows_more(&self, listed: &[(String, u64)], now: Timestamp) -> bool {
        let mut live = self.others.iter().filter(|(_, until, _)| *until > now);
        live.any(|(name, ..)| listed.iter().all(|(other, _)| other != name))
    }

    /// Records an answer. The call was sent at `sent`. `asked`: the whole list was asked for.
    pub(super) fn answered(&mut self, mark: &str, listed: Listed, sent: Timestamp, asked: bool) {
        self.latest = (listed.now, sent);
        self.epoch = (mark.to_owned(), listed.since);
        self.listed = listed.until.to_string();
        self.epoch_checked = sent;
        self.absent = listed.absent;
        if asked {
            self.remember(listed.others, sent);
        }
    }

    /// Replaces the other processes by these, each with its end on the server's clock.
    pub(super) fn remember(&mut self, all: Vec<Entry>, now: Timestamp) {
        let latest = self.latest(now);
        let until = |ends: u64| now + Duration::from_micros(ends.saturating_sub(latest));
        self.others = all.into_iter().map(|(name, ends, note)| (name, until(ends), note)).collect();
        self.others_read = Some(now);
    }

    /// Whether this value of `:life` names the last epoch in which this process was listed.
    pub(super) fn is_epoch(&self, life: &str) -> bool {
        let (mark, since) = &self.epoch;
        life.starts_with(&format!("{mark} {since} "))
    }
}

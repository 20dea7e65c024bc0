//! What a process remembers between two roll calls.

use std::time::Duration;

use leasehold::{Timestamp, runtime::Entropy};

use crate::{connection::micros, reply::Listed};

/// About how many processes remember all others, so that they can restore a list that the server has lost.
const REMEMBER: f64 = 32.0;

#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Until when the server lists this process, in the server's own words.
    listed: String,
    /// The other processes, and until when they may hold leases.
    others: Vec<(String, Timestamp)>,
    /// The mark of the last epoch in which this process was listed, and when that epoch was first recorded.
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

    /// Takes the time until which this process is listed. It is unknown until the server answers again.
    pub(super) fn take_listed(&mut self) -> String {
        std::mem::take(&mut self.listed)
    }

    /// The time that the server's clock should show now. Zero if it was never seen.
    pub(super) fn latest(&self, now: Timestamp) -> u64 {
        let (latest, seen) = self.latest;
        if latest == 0 { 0 } else { latest + micros(now.since(seen)) }
    }

    /// Whether this process should ask for the whole list this time.
    pub(super) fn asks_for_others(&self, entropy: &dyn Entropy) -> bool {
        self.others.is_empty() || entropy.unit() * (self.others.len() as f64) < REMEMBER
    }

    /// The other processes, each followed by the time for which it may hold leases.
    pub(super) fn others(&self, now: Timestamp) -> impl Iterator<Item = String> {
        let live = self.others.iter().filter(move |(_, until)| *until > now);
        live.flat_map(move |(name, until)| [name.clone(), micros(until.since(now)).to_string()])
    }

    /// Takes note of an answer. The call was sent at `sent`. `asked`: the whole list was asked for, in which this process has this name.
    pub(super) fn note(
        &mut self,
        mark: &str,
        listed: &Listed,
        sent: Timestamp,
        asked: Option<&String>,
    ) {
        self.latest = (listed.now, sent);
        self.epoch = (mark.to_owned(), listed.since);
        self.listed = listed.until.to_string();
        self.epoch_checked = sent;
        if let Some(own) = asked {
            let all = listed.others.iter().chain(&listed.awaited);
            self.remember(all.filter(|(name, _)| name != own), sent);
        }
    }

    /// Replaces the other processes by these, each with its end on the server's clock.
    pub(super) fn remember<'a>(
        &mut self,
        all: impl Iterator<Item = &'a (String, u64)>,
        now: Timestamp,
    ) {
        let latest = self.latest(now);
        let until = |ends: u64| now + Duration::from_micros(ends.saturating_sub(latest));
        self.others = all.map(|(name, ends)| (name.clone(), until(*ends))).collect();
    }

    /// Whether this value of `:life` names the last epoch in which this process was listed.
    pub(super) fn is_epoch(&self, life: &str) -> bool {
        let (mark, since) = &self.epoch;
        life.starts_with(&format!("{mark} {since} "))
    }
}

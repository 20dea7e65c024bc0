//! What a process remembers between two heartbeats.

use std::time::Duration;

use leasehold::Timestamp;

use super::{absent::Absent, copies::Copies, manifest_writer::ManifestWriter, revoked::Revoked};
use crate::{args::micros, info::field, reply::Listed};

#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Until when the server lists this process, in the server's own words.
    listed: String,
    pub(super) writer: ManifestWriter,
    pub(super) copies: Copies,
    pub(super) revoked: Revoked,
    pub(super) absent: Absent,
    /// How long the last heartbeat took.
    pub(super) round_trip: Duration,
    /// The mark of the last epoch in which this process was listed, and when that epoch was first
    /// recorded.
    epoch: (String, u64),
    /// When the last epoch was first recorded in which this process has reclaimed all its leases.
    pub(super) settled_since: u64,
    /// The number of the latest failover at that time, if there is a majority that counts them.
    pub(super) failover: u64,
    /// When the server was last seen to be in that epoch.
    pub(super) epoch_checked: Timestamp,
    /// The latest time seen on a server's clock, and when that was.
    latest: (u64, Timestamp),
    /// The name on the server of the list that was read last. Empty at first.
    pub(super) list: String,
    /// In a Cluster, how often the server had been flushed by then.
    pub(super) flushes: u64,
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

    /// The local instant of a time to come on the server's clock.
    pub(super) fn local(&self, time: u64) -> Timestamp {
        let (latest, seen) = self.latest;
        seen + Duration::from_micros(time.saturating_sub(latest))
    }

    /// Records an answer. The call was sent at `sent`.
    pub(super) fn answered(&mut self, mark: &str, listed: &Listed, sent: Timestamp) {
        self.latest = (listed.now, sent);
        self.epoch = (mark.to_owned(), listed.since);
        self.listed = listed.until.to_string();
        self.epoch_checked = sent;
        let flushes = field(&listed.replication, "flushes");
        self.flushes = flushes.and_then(|it| it.parse().ok()).unwrap_or_default();
        self.absent.answered(listed);
        self.revoked.answered(listed.last_revocation.clone());
    }

    /// Names the last epoch, and the server's time now.
    pub(super) fn epoch_and_time(&self, now: Timestamp) -> String {
        format!("{}{} {}", self.epoch.0, self.epoch.1, self.latest(now))
    }

    /// Whether this value of `:life` names the last epoch in which this process was listed.
    pub(super) fn is_epoch(&self, life: &str) -> bool {
        let (mark, since) = &self.epoch;
        life.starts_with(&format!("{mark} {since} "))
    }
}

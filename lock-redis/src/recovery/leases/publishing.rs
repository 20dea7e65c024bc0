//! Tracks which leases this process has published in its manifests, and what the replicas have.
//!
//! A *manifest* lists a process's leases on one server, so that others can reclaim them if that
//! process is absent after a restart. A *whole* manifest is drafted from all leases, and not just
//! from those that callers wait for. The heartbeats report their progress here, which updates each
//! lease's `Coverage`. The manifest timer asks [`Leases::manifest_gap`] whether a write is due.

use leasehold::{LeaseId, Timestamp};

use super::{
    coverage::{Listing, Protected},
    lease::Lease,
    table::Leases,
};

/// The ways in which a server's manifest can be out of date, least urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ManifestGap {
    Nothing,
    /// A lease that may end before it is worth a heartbeat.
    NewLease,
    /// The replicas may not have the manifest or the registry entry yet.
    Replication,
    /// The manifest lacks a grant, a change or a release.
    Change,
}

impl Leases {
    /// Begins a whole manifest for this server. Returns the leases that belong in it.
    pub(crate) fn begin_manifest(
        &mut self,
        shard: usize,
        now: Timestamp,
    ) -> impl Iterator<Item = (&LeaseId, &mut Lease)> {
        // An outdated manifest counts as such until `finish_manifest`.
        if self.outdated.remove(&shard) {
            self.correcting.insert(shard);
        }

        self.all.iter_mut().filter(move |(_, lease)| lease.needs_manifest(shard, now))
    }

    /// Forces a rewrite of this server's manifest, although no lease has changed.
    pub(crate) fn outdate_manifest(&mut self, shard: usize) {
        self.has_changed = true;
        self.outdated.insert(shard);
    }

    /// Records that the server has stored the manifest of [`begin_manifest`](Self::begin_manifest).
    pub(crate) fn finish_manifest(&mut self, shard: usize) {
        self.correcting.remove(&shard);
    }

    /// Records that the server has stored a manifest with these listings between `sent` and `now`.
    pub(crate) fn record_published(
        &mut self,
        listings: &[Listing],
        sent: Timestamp,
        now: Timestamp,
    ) {
        self.has_changed = true;
        for listing in listings {
            if let Some(lease) = self.unchanged_lease(listing) {
                lease.coverage.record_published(listing.until, sent, now);
            }
        }
    }

    /// Records that the replicas of this server have received a heartbeat.
    pub(crate) fn record_replicated(&mut self, shard: usize, protected: &Protected) {
        self.has_changed = true;
        for listing in &protected.listings {
            if let Some(lease) = self.unchanged_lease(listing) {
                lease.coverage.replicated_until = listing.until;
            }
        }

        for lease in self.on_shard_mut(shard) {
            let entry_until = &mut lease.coverage.replicated_entry_until;
            *entry_until = protected.entry_until.max(*entry_until);
        }
    }

    /// The held lease of a listing, unless it has changed since that manifest was drafted.
    fn unchanged_lease(&mut self, listing: &Listing) -> Option<&mut Lease> {
        self.held_mut(listing.id).filter(|lease| lease.coverage.revision == listing.revision)
    }

    /// Stops counting on this process's registry entry on the replicas beyond `limit`, because a
    /// shorter one may replace it.
    pub(crate) fn limit_replicated_entry(&mut self, shard: usize, limit: Timestamp) {
        self.limit_replicated_entry_where(shard, limit, |_| true);
    }

    /// Records that no replicated entry covers the leases that were received from `since` on.
    pub(crate) fn forget_replicated_entry(&mut self, shard: usize, since: Timestamp) {
        // Wake the timer that gives up leases, which sleeps while all are covered.
        self.has_changed = true;
        // A lease that its holder has not received yet counts as recent.
        let is_recent = |lease: &Lease| lease.received.is_none_or(|received| received >= since);
        self.limit_replicated_entry_where(shard, Timestamp::ORIGIN, is_recent);
    }

    fn limit_replicated_entry_where(
        &mut self,
        shard: usize,
        limit: Timestamp,
        is_affected: impl Fn(&Lease) -> bool,
    ) {
        for lease in self.on_shard_mut(shard).filter(|lease| is_affected(lease)) {
            lease.coverage.replicated_entry_until =
                lease.coverage.replicated_entry_until.min(limit);
        }
    }

    /// Whether a stored manifest covers each of these leases to its end, if it needs one.
    pub(crate) fn are_published(&self, ids: &[LeaseId]) -> bool {
        ids.iter().filter_map(|id| self.held(*id)).all(Lease::is_published)
    }

    /// Whether a manifest may still list this lease as exclusive, without its latest change.
    pub(crate) fn may_be_published_as_exclusive(&self, id: LeaseId) -> bool {
        self.held(id).is_some_and(|lease| {
            // A manifest that is not corrected yet may name an earlier grant of the same id.
            let may_be_listed = lease.coverage.was_sent || self.needs_correction(lease.shard);
            may_be_listed && !lease.is_published() && lease.args.request.mode().is_exclusive()
        })
    }

    /// Whether this server's stored manifest may be outdated, although no held lease has changed.
    fn needs_correction(&self, shard: usize) -> bool {
        self.outdated.contains(&shard) || self.correcting.contains(&shard)
    }

    /// The most urgent way in which this server's manifest is out of date.
    pub(crate) fn manifest_gap(
        &self,
        shard: usize,
        now: Timestamp,
        has_replicas: bool,
    ) -> ManifestGap {
        if self.needs_correction(shard) {
            return ManifestGap::Change;
        }

        let mut most_urgent = ManifestGap::Nothing;
        for lease in self.all.values().filter(|lease| lease.is_live(shard, now)) {
            let mut gap = if !lease.is_published() {
                ManifestGap::Change
            } else if has_replicas && lease.until > lease.coverage.on_replicas() {
                ManifestGap::Replication
            } else {
                ManifestGap::Nothing
            };
            if lease.is_new(now) {
                gap = gap.min(ManifestGap::NewLease);
            }
            most_urgent = most_urgent.max(gap);
        }
        most_urgent
    }
}

//! Tracks which leases this process has published in its manifests, and what the replicas have.
//!
//! A *manifest* lists a process's leases on one server, so that others can reclaim them if that
//! process is absent after a restart. A *whole* manifest is drafted from all leases, and not just
//! from those that callers wait for. The heartbeats report their progress here, which updates each
//! lease's `Coverage`. The manifest timer asks [`Leases::manifest_gap`] whether a write is due.
//!
//! A [`Listing`] is one lease as a manifest has it.

use leasehold::{LeaseId, Timestamp};

use super::{
    coverage::{Listing, WholeManifest},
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

/// The leases that can no longer count on the replicas' registry entry.
#[derive(Clone, Copy)]
pub(crate) enum Affected {
    AllLeases,
    /// This includes those that their holders have not received yet.
    ReceivedSince(Timestamp),
}

impl Leases {
    /// Begins a whole manifest for this server. Returns the leases that belong in it.
    pub(crate) fn begin_manifest(
        &mut self,
        shard: usize,
        now: Timestamp,
    ) -> impl Iterator<Item = (&LeaseId, &mut Lease)> {
        self.stale_manifests.begin_rewrite(shard);
        self.all.iter_mut().filter(move |(_, lease)| lease.is_due_to_be_listed(shard, now))
    }

    /// Forces a rewrite of this server's manifest, although no lease has changed.
    pub(crate) fn outdate_manifest(&mut self, shard: usize) {
        self.must_wake_timers = true;
        self.stale_manifests.mark(shard);
    }

    /// Records that the server has stored the manifest of [`begin_manifest`](Self::begin_manifest).
    pub(crate) fn finish_manifest(&mut self, shard: usize) {
        self.stale_manifests.finish_rewrite(shard);
    }

    /// Records that the server has stored a manifest with these listings between `sent` and `now`.
    pub(crate) fn record_published(
        &mut self,
        listings: &[Listing],
        sent: Timestamp,
        now: Timestamp,
    ) {
        self.must_wake_timers = true;
        for listing in listings {
            if let Some(lease) = self.unchanged_lease(listing) {
                lease.coverage.record_published(listing.until, sent, now);
            }
        }
    }

    /// Records that the replicas of this server have received a heartbeat.
    pub(crate) fn record_replicated(&mut self, shard: usize, manifest: &WholeManifest) {
        self.must_wake_timers = true;
        for listing in &manifest.listings {
            if let Some(lease) = self.unchanged_lease(listing) {
                lease.coverage.replicated_until = listing.until;
            }
        }

        for lease in self.on_shard_mut(shard) {
            let entry_until = &mut lease.coverage.replicated_entry_until;
            *entry_until = manifest.entry_until.max(*entry_until);
        }
    }

    /// The held lease of a listing, unless it has changed since that manifest was drafted.
    fn unchanged_lease(&mut self, listing: &Listing) -> Option<&mut Lease> {
        self.held_mut(listing.id).filter(|lease| lease.coverage.revision == listing.revision)
    }

    /// Stops counting on this process's registry entry on the replicas beyond `limit`, because a
    /// shorter one may replace it.
    pub(crate) fn limit_replicated_entry(&mut self, shard: usize, limit: Timestamp) {
        for lease in self.on_shard_mut(shard) {
            let entry_until = &mut lease.coverage.replicated_entry_until;
            *entry_until = limit.min(*entry_until);
        }
    }

    /// Records that no replicated entry covers these leases.
    pub(crate) fn forget_replicated_entry(&mut self, shard: usize, affected: Affected) {
        self.must_wake_timers = true;
        for lease in self.on_shard_mut(shard) {
            let is_affected = match affected {
                Affected::AllLeases => true,
                Affected::ReceivedSince(since) => lease.received_at.is_none_or(|at| at >= since),
            };
            if is_affected {
                lease.coverage.forget_replicated_entry();
            }
        }
    }

    /// Whether a stored manifest covers each of these leases to its end, if it needs one.
    pub(crate) fn are_published(&self, ids: &[LeaseId]) -> bool {
        !ids.iter().filter_map(|id| self.held(*id)).any(Lease::lacks_stored_listing)
    }

    /// Whether a manifest may still list this lease as exclusive, without its latest change.
    pub(crate) fn may_be_published_as_exclusive(&self, id: LeaseId) -> bool {
        self.held(id).is_some_and(|lease| {
            // A manifest that is not corrected yet may name an earlier grant of the same id.
            let may_be_listed =
                lease.coverage.is_listed || self.stale_manifests.contains(lease.shard);
            may_be_listed
                && lease.lacks_stored_listing()
                && lease.args.request.mode().is_exclusive()
        })
    }

    /// The most urgent way in which this server's manifest is out of date.
    pub(crate) fn manifest_gap(
        &self,
        shard: usize,
        now: Timestamp,
        may_fail_over: bool,
    ) -> ManifestGap {
        if self.stale_manifests.contains(shard) {
            return ManifestGap::Change;
        }

        let mut most_urgent = ManifestGap::Nothing;
        for lease in self.all.values().filter(|lease| lease.is_live(shard, now)) {
            let mut gap = if lease.lacks_stored_listing() {
                ManifestGap::Change
            } else if may_fail_over && lease.until > lease.coverage.on_replicas() {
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

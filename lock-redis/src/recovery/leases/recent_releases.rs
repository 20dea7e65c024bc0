//! The latest releases that were acknowledged, which are reclaimed on a server that may have lost
//! them.
//!
//! A server that restarts from older data may have a lease again that was released since. Replaying
//! the release frees its key at once, instead of at its expiry.

use std::{collections::HashMap, ops::Range, time::Duration};

use foldhash::fast::RandomState;
use leasehold::{Mode, Timestamp};

use super::{
    claim::Claim,
    lease::{Keys, Lease},
};
use crate::args::mode;

/// The maximum number of releases to reclaim.
const MAX_RELEASES: usize = 4096;

/// Releases to replay after a data loss. Their data is copied, so that the holder frees a lease's
/// allocations, and its next lease reuses them from the allocator's cache.
#[derive(Debug, Default)]
pub(super) struct RecentReleases {
    /// Oldest first.
    releases: Vec<KeyRelease>,
    text: String,
}

/// The release of one key.
#[derive(Debug)]
struct KeyRelease {
    /// The range of the record's Redis key in `text`.
    record: Range<usize>,
    /// The range of the lease's id, minimum hold and holder in `text`.
    claim: Range<usize>,
    shard: usize,
    token: u64,
    mode_and_permits: (Mode, u32),
    /// When the lease began.
    since: Timestamp,
    /// See [`Lease::recorded`].
    recorded: Option<Timestamp>,
    hold_ends: Timestamp,
    /// When it would have ended without the release.
    until: Timestamp,
}

impl RecentReleases {
    /// Adds the release of these keys of a lease, which keeps them for its minimum `hold`.
    pub(super) fn push(&mut self, lease: &Lease, keys: Keys, hold: Duration) {
        if self.releases.len() >= 2 * MAX_RELEASES {
            // No clock is read on this path: the time of the grant is recent enough.
            self.compact(lease.since);
        }

        let claim = append(&mut self.text, lease.args.claim());
        for record in lease.records(keys) {
            self.releases.push(KeyRelease {
                record: append(&mut self.text, record),
                claim: claim.clone(),
                shard: lease.shard,
                token: lease.token.get(),
                mode_and_permits: lease.mode_and_permits(),
                since: lease.since,
                recorded: lease.recorded,
                hold_ends: lease.since + hold,
                until: lease.until.max(lease.since + lease.hold()),
            });
        }
    }

    /// The releases to reclaim on this server, except those still within their minimum hold.
    pub(super) fn claims(&mut self, shard: usize, now: Timestamp) -> Vec<Claim> {
        self.compact(now);
        let ended = self
            .releases
            .iter()
            .filter(|release| release.shard == shard && release.hold_ends <= now);
        ended
            .map(|release| Claim {
                key: self.text[release.record.clone()].to_owned(),
                holder: self.text[release.claim.clone()].to_owned(),
                token: release.token,
                left: Duration::ZERO,
                age: now.since(release.since),
                mode: mode(release.mode_and_permits.0, release.mode_and_permits.1),
            })
            .collect()
    }

    /// Forgets the releases of leases that this server has first granted after `confirmed_until`.
    pub(super) fn forget(&mut self, shard: usize, confirmed_until: Timestamp) {
        self.releases.retain(|release| {
            !(release.shard == shard && release.recorded > Some(confirmed_until))
        });
    }

    /// Forgets the releases of leases that were requested from this server after `instant`.
    pub(super) fn forget_since(&mut self, shard: usize, instant: Timestamp) {
        self.releases.retain(|release| !(release.shard == shard && release.since > instant));
    }

    /// Forgets all releases once their leases would have ended anyway.
    pub(super) fn expire(&mut self, now: Timestamp) {
        if self.releases.iter().rev().all(|release| release.until <= now) {
            *self = Self::default();
        }
    }

    /// Keeps the releases that still matter: the latest ones of leases that would not have ended
    /// yet. An exclusive one covers the earlier ones of its key that would have ended no later.
    fn compact(&mut self, now: Timestamp) {
        let mut covered = HashMap::with_capacity_and_hasher(MAX_RELEASES, RandomState::default());
        let is_uncovered = |release: &&KeyRelease| {
            let until = covered.entry(&self.text[release.record.clone()]).or_default();
            let is_uncovered = release.until > *until;
            if is_uncovered && release.mode_and_permits.0.is_exclusive() {
                *until = release.until;
            }
            is_uncovered
        };

        let live = self.releases.iter().rev().filter(|release| release.until > now);
        let kept: Vec<_> = live.filter(is_uncovered).take(MAX_RELEASES).collect();

        let mut text = String::with_capacity(self.text.capacity());
        let mut releases = Vec::with_capacity(self.releases.capacity());
        releases.extend(kept.into_iter().rev().map(|release| KeyRelease {
            record: append(&mut text, &self.text[release.record.clone()]),
            claim: append(&mut text, &self.text[release.claim.clone()]),
            ..*release
        }));
        *self = Self { releases, text };
    }
}

/// Appends `part`, and returns its range in the text.
fn append(text: &mut String, part: &str) -> Range<usize> {
    text.push_str(part);
    text.len() - part.len()..text.len()
}

#[cfg(test)]
mod tests {
    use leasehold::FencingToken;

    use super::{super::lease::tests::lease, *};

    fn claims(lease: &Lease) -> impl Iterator<Item = Claim> {
        lease.claims(lease.keys, Timestamp::ORIGIN, Timestamp::ORIGIN)
    }

    fn push(recent: &mut RecentReleases, lease: &Lease) {
        recent.push(lease, lease.keys, Duration::ZERO);
    }

    #[test]
    fn compaction_keeps_other_keys_and_all_shared_releases() {
        let mut recent = RecentReleases::default();
        let both = lease(&["a", "busy"], 1);
        let read = |token| Lease { permits: Some(1), ..lease(&["read"], token) };
        let reads = [read(2), read(3)];
        let mut busy = lease(&["busy"], 4);

        [&both, &reads[0], &reads[1]].into_iter().for_each(|lease| push(&mut recent, lease));
        for _ in 0..5 * MAX_RELEASES {
            busy.token = FencingToken::new(busy.token.get() + 1).unwrap();
            push(&mut recent, &busy);
        }

        let kept = claims(&both).take(1).chain(reads.iter().flat_map(claims)).chain(claims(&busy));
        assert_eq!(recent.claims(0, Timestamp::ORIGIN), kept.collect::<Vec<_>>());
        assert_eq!(recent.claims(0, busy.until), []);
    }

    #[test]
    fn release_does_not_supersede_one_with_a_later_expiry() {
        let mut recent = RecentReleases::default();
        let long = lease(&["k"], 1);
        let short = Lease { until: Timestamp::ORIGIN + long.ttl / 2, ..lease(&["k"], 2) };

        [&long, &short].into_iter().for_each(|lease| push(&mut recent, lease));
        assert_eq!(recent.claims(0, Timestamp::ORIGIN).len(), 2);
        assert_eq!(recent.claims(0, short.until)[0].token, 1);
    }

    #[test]
    fn only_the_latest_releases_are_kept_over_the_limit() {
        let all: Vec<_> =
            (1..3 * MAX_RELEASES).map(|number| lease(&[&number.to_string()], number)).collect();
        let mut recent = RecentReleases::default();

        all.iter().for_each(|lease| push(&mut recent, lease));
        assert!(recent.releases.len() <= 2 * MAX_RELEASES);

        let latest: Vec<_> = all[all.len() - MAX_RELEASES..].iter().flat_map(claims).collect();
        assert!(recent.claims(0, Timestamp::ORIGIN) == latest);
    }
}

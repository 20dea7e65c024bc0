//! The latest releases that were acknowledged, which are reclaimed on a server that may have lost
//! them.
//!
//! A server that restarts from older data may have a lease again that was released since. Replaying
//! the release frees its key at once, instead of at its expiry.

use std::{collections::HashMap, ops::Range, time::Duration};

use foldhash::fast::RandomState;
use leasehold::{Mode, Timestamp};

use super::{claim::Claim, key_set::KeySet, lease::Lease};
use crate::args::mode;

/// The maximum number of releases to reclaim.
const MAX_RELEASES: usize = 4096;

/// Releases to replay after a data loss.
///
/// Their strings are copied into one buffer, instead of being shared with the lease. So the holder
/// frees a lease's allocations, and its next lease reuses them from the allocator's cache.
#[derive(Debug, Default)]
pub(super) struct RecentReleases {
    /// Oldest first.
    releases: Vec<KeyRelease>,
    /// The strings of all releases, which refer to them by their ranges.
    text: String,
}

/// The release of one key.
#[derive(Debug)]
struct KeyRelease {
    /// The range of the record's Redis key in `text`.
    record: Range<usize>,
    /// The range of the lease's id, minimum hold and holder in `text`.
    identity: Range<usize>,
    shard: usize,
    token: u64,
    mode: Mode,
    permits: u32,
    /// When the lease began.
    since: Timestamp,
    /// When the server must have been the confirmed primary for the grant to count, if at all.
    needs_confirmation_at: Option<Timestamp>,
    /// Until when the key stays locked despite the release.
    min_hold_ends: Timestamp,
    /// When the lease would have ended without the release.
    until: Timestamp,
}

impl RecentReleases {
    /// Adds the release of these keys of a lease, which stay locked for `honored_hold`. That is
    /// the lease's minimum hold, or zero if the lease was abandoned.
    pub(super) fn push(&mut self, lease: &Lease, keys: KeySet, honored_hold: Duration) {
        if self.releases.len() >= 2 * MAX_RELEASES {
            // No clock is read on this path: the time of the grant is recent enough.
            self.compact(lease.since);
        }

        let identity = append(&mut self.text, lease.args.claim());
        let (mode, permits) = lease.mode_and_permits();
        for record in lease.records(keys) {
            self.releases.push(KeyRelease {
                record: append(&mut self.text, record),
                identity: identity.clone(),
                shard: lease.shard,
                token: lease.token.get(),
                mode,
                permits,
                since: lease.since,
                needs_confirmation_at: lease.needs_confirmation_at,
                min_hold_ends: lease.since + honored_hold,
                until: lease.until.max(lease.since + lease.min_hold()),
            });
        }
    }

    /// The releases to reclaim on this server, except those still within their minimum hold.
    pub(super) fn claims(&mut self, shard: usize, now: Timestamp) -> Vec<Claim> {
        self.compact(now);
        let is_due = |release: &&KeyRelease| release.shard == shard && release.min_hold_ends <= now;
        self.releases.iter().filter(is_due).map(|release| self.claim_of(release, now)).collect()
    }

    fn claim_of(&self, release: &KeyRelease, now: Timestamp) -> Claim {
        Claim {
            record: self.text[release.record.clone()].to_owned(),
            identity: self.text[release.identity.clone()].to_owned(),
            token: release.token,
            left: Duration::ZERO,
            age: now.since(release.since),
            mode: mode(release.mode, release.permits),
        }
    }

    /// Forgets the releases of leases that this server has first granted after `confirmed_until`.
    pub(super) fn forget_unconfirmed(&mut self, shard: usize, confirmed_until: Timestamp) {
        self.releases.retain(|release| {
            let is_unconfirmed =
                release.needs_confirmation_at.is_some_and(|at| at > confirmed_until);
            release.shard != shard || !is_unconfirmed
        });
    }

    /// Forgets the releases of leases that were requested from this server after `instant`.
    pub(super) fn forget_since(&mut self, shard: usize, instant: Timestamp) {
        self.releases.retain(|release| release.shard != shard || release.since <= instant);
    }

    /// Forgets all releases once their leases would have ended anyway.
    pub(super) fn expire(&mut self, now: Timestamp) {
        if self.releases.iter().rev().all(|release| release.until <= now) {
            *self = Self::default();
        }
    }

    /// Keeps only the releases that still matter, and rebuilds `text` from them.
    fn compact(&mut self, now: Timestamp) {
        let kept = self.worth_keeping(now);

        let mut text = String::with_capacity(self.text.capacity());
        let mut releases = Vec::with_capacity(self.releases.capacity());
        releases.extend(kept.into_iter().rev().map(|release| KeyRelease {
            record: append(&mut text, &self.text[release.record.clone()]),
            identity: append(&mut text, &self.text[release.identity.clone()]),
            ..*release
        }));
        *self = Self { releases, text };
    }

    /// The latest releases whose leases would not have ended yet, newest first. The release of an
    /// exclusive lease supersedes the earlier ones of its key that would have ended no later.
    fn worth_keeping(&self, now: Timestamp) -> Vec<&KeyRelease> {
        let mut superseded_until_by_record =
            HashMap::with_capacity_and_hasher(MAX_RELEASES, RandomState::default());
        let mut kept = Vec::new();

        for release in self.releases.iter().rev().filter(|release| release.until > now) {
            let record = &self.text[release.record.clone()];
            let superseded_until = superseded_until_by_record.entry(record).or_default();
            if release.until <= *superseded_until {
                continue;
            }

            if release.mode.is_exclusive() {
                *superseded_until = release.until;
            }
            kept.push(release);
            if kept.len() == MAX_RELEASES {
                break;
            }
        }
        kept
    }
}

/// Appends `part`, and returns its range in the text.
fn append(text: &mut String, part: &str) -> Range<usize> {
    text.push_str(part);
    text.len() - part.len()..text.len()
}

#[cfg(test)]
mod tests {
    use leasehold::{FencingToken, Limit};

    use super::{
        super::lease::{Share, tests::lease},
        *,
    };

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
        let shared = Share { mode: Mode::Shared { limit: Limit::UNLIMITED }, permits: 1 };
        let read = |token| Lease { narrowed_to: Some(shared), ..lease(&["read"], token) };
        let reads = [read(2), read(3)];
        let mut busy = lease(&["busy"], 4);

        [&both, &reads[0], &reads[1]].into_iter().for_each(|lease| push(&mut recent, lease));
        for _ in 0..5 * MAX_RELEASES {
            busy.token = FencingToken::new(busy.token.get() + 1).unwrap();
            push(&mut recent, &busy);
        }

        // Of `both`, only the key "a" remains, and of `busy` only its last release.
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

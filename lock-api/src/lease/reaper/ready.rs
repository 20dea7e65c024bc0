//! The releases that the reaper's task takes as soon as it has room.

use std::collections::{BTreeMap, BTreeSet};

use super::{pending_index::Keys, releases::PendingRelease};
use crate::LockKey;

/// A FIFO queue from which a request can take the releases of its keys. The queue is long if a loop
/// drops guards without yielding, so a request must not visit the others.
#[derive(Debug, Default)]
pub(super) struct Ready {
    releases: BTreeMap<u64, PendingRelease>,
    next_position: u64,
    /// Each key of the releases that were not sent yet, with the position of its release.
    unsent: BTreeSet<(LockKey, u64)>,
}

impl Ready {
    pub(super) fn len(&self) -> usize {
        self.releases.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PendingRelease> {
        self.releases.values()
    }

    pub(super) fn all_sent(&self) -> bool {
        self.unsent.is_empty()
    }

    pub(super) fn push(&mut self, release: PendingRelease) {
        let position = self.next_position;
        self.next_position += 1;

        if release.first_try.is_none() {
            self.unsent.extend(release.keys.iter().map(|key| (key.clone(), position)));
        }
        self.releases.insert(position, release);
    }

    pub(super) fn pop(&mut self) -> Option<PendingRelease> {
        self.take(*self.releases.first_key_value()?.0)
    }

    /// Takes the releases for these keys that were not sent yet, oldest first.
    pub(super) fn take_unsent(&mut self, keys: Keys<'_>) -> Vec<PendingRelease> {
        let mut positions: Vec<u64> = match keys {
            Keys::These(keys) => {
                let of =
                    |key: &LockKey| self.unsent.range((key.clone(), 0)..(key.clone(), u64::MAX));
                keys.iter().flat_map(of).map(|&(_, position)| position).collect()
            }
            Keys::WithPrefix(_) => {
                let included = self.unsent.iter().filter(|(key, _)| keys.include(key));
                included.map(|&(_, position)| position).collect()
            }
        };
        // A release of several keys is listed for each of them, but is taken only once.
        positions.sort_unstable();
        positions.into_iter().filter_map(|position| self.take(position)).collect()
    }

    fn take(&mut self, position: u64) -> Option<PendingRelease> {
        let release = self.releases.remove(&position)?;
        if release.first_try.is_none() {
            for key in &release.keys {
                self.unsent.remove(&(key.clone(), position));
            }
        }
        Some(release)
    }
}

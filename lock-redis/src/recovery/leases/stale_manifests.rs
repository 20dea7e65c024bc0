//! [`StaleManifests`]: which servers' manifests must be rewritten, and how far that has got.

use std::collections::BTreeMap;

/// The shards whose stored manifest may be wrong although no held lease has changed, as when it
/// lists a released one.
#[derive(Debug, Default)]
pub(super) struct StaleManifests(BTreeMap<usize, Rewrite>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rewrite {
    Due,
    InFlight,
}

impl StaleManifests {
    pub(super) fn mark(&mut self, shard: usize) {
        self.0.insert(shard, Rewrite::Due);
    }

    pub(super) fn begin_rewrite(&mut self, shard: usize) {
        self.0.entry(shard).and_modify(|rewrite| *rewrite = Rewrite::InFlight);
    }

    /// A manifest that was marked again during its rewrite stays stale.
    pub(super) fn finish_rewrite(&mut self, shard: usize) {
        if self.0.get(&shard) == Some(&Rewrite::InFlight) {
            self.0.remove(&shard);
        }
    }

    pub(super) fn contains(&self, shard: usize) -> bool {
        self.0.contains_key(&shard)
    }
}

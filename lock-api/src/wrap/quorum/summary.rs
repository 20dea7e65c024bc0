//! Inspects a key by merging the summaries from all nodes.

use super::{MAX_NODE_TIMEOUT, Quorum, tally::Tally};
use crate::{
    Effect, Error, KeySummary, LeaseInfo, LockKey, Result, backend::quarantine::unknown_for,
};

impl Quorum {
    /// Returns the key's holder. The key counts as free if enough nodes could grant it.
    pub(super) async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        let mut calls = self.broadcast(|node| node.summary(key.clone()));
        let mut tally = Tally::default();
        let is_free = |shown: KeySummary| if shown.is_locked() { Err(shown) } else { Ok(()) };
        if !self.count_majority(&mut tally, &mut calls, MAX_NODE_TIMEOUT, is_free).await {
            return Err(self.too_few_responses(tally));
        }

        if tally.yes.len() >= self.needed {
            return Ok(KeySummary::default());
        }
        if self.is_undecided(&tally) {
            // A node that could decide was not waited for. Only its response shows that it is back,
            // and how long the next look must wait for it.
            calls.in_background(&self.runtime, MAX_NODE_TIMEOUT);
        }

        let shown: Vec<_> = tally.no.into_iter().map(|(_, shown)| shown).collect();
        let leases: Vec<_> = shown.iter().filter_map(|shown| shown.exclusive.as_ref()).collect();
        Ok(match self.leading_lease(&leases) {
            Some(lease) => KeySummary { exclusive: Some(lease), ..KeySummary::default() },
            // Others use the key on single nodes, without the quorum.
            None => shown.into_iter().next().unwrap_or_default(),
        })
    }

    /// The error if too few nodes have responded. It reports a quarantine if the nodes that are in
    /// one would complete the majority.
    fn too_few_responses(&self, tally: Tally<(), KeySummary>) -> Error {
        let mut quarantines: Vec<_> =
            tally.failed.iter().filter_map(|(_, error)| error.quarantine()).collect();
        quarantines.sort_unstable();

        let missing = self.needed - tally.yes.len() - tally.no.len();
        match quarantines.get(missing - 1) {
            Some(quarantine) => unknown_for(*quarantine),
            None => self.no_quorum(tally, Effect::None),
        }
    }

    /// The lease of the holder with the most votes, with the values that a majority shows. At a
    /// minority of the nodes the lease may end sooner or later, or have a greater token.
    fn leading_lease(&self, leases: &[&LeaseInfo]) -> Option<LeaseInfo> {
        let votes =
            |lease: &LeaseInfo| leases.iter().filter(|other| other.holder == lease.holder).count();
        let leading = leases.iter().max_by_key(|lease| votes(lease))?;
        let same: Vec<_> = leases.iter().filter(|lease| lease.holder == leading.holder).collect();

        let mut shown = LeaseInfo::clone(leading);
        shown.token = self.agreed(same.iter().map(|lease| lease.token))?;
        shown.remaining = self.agreed(same.iter().map(|lease| lease.remaining))?;
        shown.age = self.agreed(same.iter().map(|lease| lease.age))?;
        Some(shown)
    }

    /// The greatest value that enough nodes show or exceed; with too few nodes, the least value.
    fn agreed<T: Ord>(&self, values: impl Iterator<Item = T>) -> Option<T> {
        let mut values: Vec<_> = values.collect();
        values.sort_unstable();
        let index = values.len().saturating_sub(self.needed);
        values.into_iter().nth(index)
    }
}

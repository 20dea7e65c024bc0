//! The guarantees as invariants over a history, with one file for each.
//!
//! Each invariant looks for a direct contradiction between a few operations. The invariants find
//! fewer violations than the [lock checker](super::lock), but can name the violated guarantee. They
//! don't search, so they also finish on histories that are too hard for the lock checker.
//!
//! The lock checker rejects every history that violates an invariant, with three exceptions that
//! are still linearizable: a waiter keeps waiting for a free key (G7), is skipped until it times
//! out (G6), or times out early (G8).

mod exclusion;
mod facts;
mod fencing;
mod honesty;
mod liveness;
mod order;
mod orphans;
mod ownership;
mod validity;

use std::fmt;

use self::facts::Facts;
use super::lock::Options;
use crate::escape::escape_controls;
use crate::history::{History, OpId};

/// The guarantees that a history can break.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Guarantee {
    /// Exclusion.
    G1,
    /// Fencing.
    G2,
    /// Validity.
    G3,
    /// Ownership.
    G4,
    /// No orphan.
    G5,
    /// Order.
    G6,
    /// Liveness.
    G7,
    /// Honest errors.
    G8,
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The guarantee.
    pub guarantee: Guarantee,
    /// What happened, in one sentence.
    pub sentence: String,
    /// The key.
    pub key: String,
    /// The operations that contradict each other.
    pub operations: Vec<OpId>,
}

/// A guarantee, and the function that checks it.
#[derive(Clone, Copy)]
pub(crate) struct Invariant {
    /// The guarantee.
    pub(crate) guarantee: Guarantee,
    /// Its name.
    pub(crate) name: &'static str,
    /// What it promises.
    pub(crate) promise: &'static str,
    find: fn(&Facts<'_>) -> Vec<Broken>,
}

impl fmt::Debug for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Invariant").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Every invariant, in order of the guarantees.
pub(crate) const TABLE: [Invariant; 8] = [
    exclusion::INVARIANT,
    fencing::INVARIANT,
    validity::INVARIANT,
    ownership::INVARIANT,
    orphans::INVARIANT,
    order::INVARIANT,
    liveness::INVARIANT,
    honesty::INVARIANT,
];

/// Time bounds for the liveness check, which the lock checker does not cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// How long a key may stay free while a request waits for it, in nanoseconds. `None` disables
    /// the check.
    pub wake_within_ns: Option<u64>,
}

/// Returns the violations of the invariants, in the order of the guarantees. Those of exclusion are
/// limited to the first 100 on each key.
#[must_use]
pub fn broken(history: &History, options: &Options, bounds: Bounds) -> Vec<Broken> {
    let facts = Facts::new(history, options, bounds);
    let found = TABLE.iter().flat_map(|invariant| (invariant.find)(&facts));
    found.map(|broken| Broken { sentence: escape_controls(&broken.sentence), ..broken }).collect()
}

#[cfg(test)]
mod tests;

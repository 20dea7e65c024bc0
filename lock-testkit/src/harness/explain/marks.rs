//! Recognizes the marks of jobs. They protect no data, so a report's summary leaves them out.

use std::collections::BTreeSet;

use leasehold::LockKey;

use crate::harness::sim::{KeyList, Run, Step};

/// Tells which keys of a run are marks. Only acquires carry a mark's label, so releases and
/// inspections are recognized by their key, `NAME:ID`.
#[derive(Default)]
pub(in crate::harness) struct Marks<'a> {
    prefixes: BTreeSet<&'a str>,
    /// The keys that the service locks itself, even if they look like marks.
    service_keys: BTreeSet<&'a LockKey>,
}

impl<'a> Marks<'a> {
    pub(in crate::harness) fn of(run: &'a Run) -> Self {
        let mut marks = Self::default();
        for (_, step) in run.trace.steps() {
            let Step::Sends { about, .. } = step else { continue };
            if about.is_for_mark {
                marks.prefixes.extend(about.keys.0.iter().filter_map(prefix));
            } else if about.requests_lease() {
                marks.service_keys.extend(about.keys.0.iter());
            }
        }
        marks
    }

    /// Whether this is the lock of a job, which is free between its runs.
    pub(super) fn is_job(&self, key: &LockKey) -> bool {
        self.prefixes.contains(key.as_str())
    }

    pub(in crate::harness) fn contains(&self, keys: &KeyList) -> bool {
        let [key] = &keys.0[..] else { return false };
        let has_prefix = prefix(key).is_some_and(|prefix| self.prefixes.contains(prefix));
        has_prefix && !self.service_keys.contains(key)
    }
}

fn prefix(key: &LockKey) -> Option<&str> {
    key.as_str().rsplit_once(':').map(|(prefix, _id)| prefix)
}

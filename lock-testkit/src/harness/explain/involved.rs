//! Selects the accesses that a failure involves, which the list of accesses keeps however long the
//! run was.

use std::collections::BTreeSet;

use super::{
    facts::{Access, Facts},
    names::are_alike,
};
use crate::harness::sim::AccessRecord;

/// The suspects, the accesses around them, and the writes with which they may conflict.
pub(super) struct Involved(BTreeSet<usize>);

impl Involved {
    pub(super) fn with<'a>(
        facts: &Facts<'a>,
        suspects: impl IntoIterator<Item = &'a AccessRecord>,
    ) -> Self {
        let mut involved = Vec::new();
        for suspect in suspects {
            involved.push(suspect);
            involved.extend(facts.preceding(suspect));
            involved.extend(facts.following(suspect).next());

            // A write often depends on the access before it.
            let access = facts.execution(suspect);
            for write in access.into_iter().flat_map(|access| conflicts(facts, access)) {
                involved.push(write.record);
                involved.extend(facts.preceding(write.record));
            }
        }
        Self(involved.into_iter().map(|record| record.reached.serial).collect())
    }

    pub(super) fn contains(&self, record: &AccessRecord) -> bool {
        self.0.contains(&record.reached.serial)
    }
}

/// The writes of other holders that `access` may have repeated, overwritten or missed.
fn conflicts<'f, 'a>(facts: &'f Facts<'a>, access: &Access<'a>) -> Vec<&'f Access<'a>> {
    let record = access.record;
    let is_rival = |other: &&Access<'_>| {
        let is_own = other.record.has_caller_of(record) && other.record.held == record.held;
        let lacks_lease = facts.is_bare(record) || facts.is_bare(other.record);
        let is_related = facts.have_common_key(record, other.record)
            || lacks_lease && are_alike(record, other.record);
        !is_own && is_related && !other.is_unchanged()
    };
    let rivals: Vec<_> = facts.accesses.iter().filter(is_rival).collect();
    let alike = rivals.iter().copied().filter(|other| are_alike(record, other.record));
    let alike: Vec<_> = alike.collect();

    let previous = facts.preceding(record).and_then(|previous| facts.execution(previous));
    let since = previous.map_or(access.place, |previous| previous.place);
    let mut conflicts = Vec::new();
    for writes in [&rivals, &alike] {
        conflicts.extend(writes.iter().find(|write| write.place > since));
        conflicts.extend(writes.iter().rfind(|write| write.place < access.place));
        conflicts.extend(writes.iter().find(|write| write.place > access.place));
    }

    // Only the subject knows which of the next holder's writes a late one has repeated.
    if access.has_changed() && facts.is_late(access) {
        conflicts.extend(alike);
    }
    conflicts
}

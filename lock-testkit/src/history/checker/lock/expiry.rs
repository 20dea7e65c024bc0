//! How leases expire, and how renewals and releases change their expiry.
//!
//! The result depends on timing that may be uncertain, so each function generates one successor per
//! possible case.

use smallvec::SmallVec;

use super::budget::Budget;
use super::configuration::{Configuration, LeaseEntry};
use crate::history::Span;

/// Renews a lease on one key: it expires `lifetime` from now, unless it already expires later.
pub(super) fn renew_on_key<const W: usize>(
    mut config: Configuration<W>,
    key: u32,
    lease: u32,
    lifetime: Span,
    successors: &mut Vec<Configuration<W>>,
) {
    let Some(entry) = config.find_renewable(key, lease) else {
        return;
    };
    let var = config.expiry_var(entry);

    // The lease had expired. Inserting the new expiry shifts the end of its hold to `var + 1`.
    if config.entries[entry].released {
        config.zone.insert(var, lifetime);
        config.entries[entry].released = false;
        config.entries[entry].has_min_hold = true;
        return successors.push(config);
    }

    // The old expiry is later, and stays.
    let mut kept = config.clone();
    if kept.zone.constrain_remaining(var, Span { lo: lifetime.hi + 1, hi: i64::MAX / 4 }) {
        successors.push(kept);
    }

    // The new expiry is later. Inserting it shifts the old one to `var + 1`.
    let mut moved = config;
    moved.zone.insert(var, lifetime);
    if moved.zone.constrain_gap(var + 1, var, 0) {
        moved.zone.remove(var + 1);
        successors.push(moved);
    }
}

/// Releases a lease on one key. It is removed, unless its minimum hold still blocks the key.
pub(super) fn release_on_key<const W: usize>(
    mut config: Configuration<W>,
    key: u32,
    lease: u32,
    successors: &mut Vec<Configuration<W>>,
) {
    let Some(entry) = config.find_held(key, lease) else {
        return;
    };

    config.entries[entry].is_undelivered = false;
    successors.extend(config.with_only_min_hold(entry));
    if config.remove_after_min_hold(entry) {
        successors.push(config);
    }
}

/// Generates a successor for each non-empty subset of the leases that `is_observed` selects and
/// that can have expired by `until`, while the rest of them are live.
pub(super) fn expire<const W: usize>(
    config: Configuration<W>,
    until: i64,
    budget: &Budget,
    is_observed: impl Fn(&LeaseEntry) -> bool,
    successors: &mut Vec<Configuration<W>>,
) {
    // Each branch has the first entry that is undecided, and whether one before it has expired.
    let mut branches: SmallVec<_, 2> = SmallVec::inline([(config, 0, false)]);
    while let Some((mut config, first, any_expired)) = branches.pop() {
        let mut undecided = config.expiries().enumerate().skip(first);
        let due = undecided.find_map(|(index, (entry, var))| {
            (config.zone.earliest(var) <= until && is_observed(entry)).then_some((index, var))
        });
        drop(undecided);
        let Some((index, var)) = due else {
            if any_expired {
                budget.explore(1);
                successors.push(config);
            }
            continue;
        };

        budget.copy(&config, branches.len() + successors.len());
        if budget.is_spent() {
            return;
        }

        // Prune here, so that no subset is explored that is impossible at every instant.
        let mut expired = config.clone();
        if config.zone.constrain_live(var) {
            branches.push((config, index + 1, any_expired));
        }
        if expired.zone.constrain_expired(var) {
            let held = expired.with_only_min_hold(index);
            if expired.remove_after_min_hold(index) {
                branches.push((expired, index, true));
            }
            branches.extend(held.map(|held| (held, index + 1, true)));
        }
    }
}

//! How renewals and releases change the expiry of a lease.
//!
//! The result depends on timing that may be uncertain, so each function generates one successor per
//! possible case.

use smallvec::SmallVec;

use super::configuration::Configuration;
use crate::history::Span;

/// Renews a lease on one key: it expires `lifetime` from now, unless it already expires later.
pub(super) fn renew_on_key<const W: usize>(
    mut config: Configuration<W>,
    key: u32,
    lease: u32,
    lifetime: Span,
    successors: &mut SmallVec<Configuration<W>, 2>,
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

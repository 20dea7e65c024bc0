//! Orphans: leases left behind by acquires with an unknown outcome.
//!
//! An orphan just blocks its key until it expires, so orphans are interchangeable. They share one
//! lease index, and only the one that expires last is kept for each key.

use super::configuration::{Configuration, LeaseEntry, NO_OPERATION, UNSEEN_TOKEN};
use super::partition::LeaseTerms;
use crate::history::Span;

/// The lease index of all orphans. It sorts after every real lease.
pub(super) const ORPHAN: u32 = u32::MAX - 1;

/// Turns the lease of a closed acquire into an orphan on one key, if it got one. No other operation
/// may refer to that lease.
pub(super) fn orphan_on_key<const W: usize>(
    mut config: Configuration<W>,
    key: u32,
    lease: u32,
    successors: &mut Vec<Configuration<W>>,
) {
    let Some(entry) =
        config.find_held(key, lease).filter(|entry| config.entries[*entry].token == UNSEEN_TOKEN)
    else {
        return successors.push(config);
    };
    let Some(existing) = config.find(key, ORPHAN) else {
        mark_as_orphan(&mut config, entry);
        return successors.push(config);
    };

    let new_expiry = config.expiry_var(entry);
    let existing_expiry = config.expiry_var(existing);

    // Either the existing orphan lasts at least as long,
    let mut outlived = config.clone();
    if outlived.zone.constrain_gap(new_expiry, existing_expiry, 0) {
        outlived.remove_lease(entry);
        successors.push(outlived);
    }

    // or the new one replaces it.
    if config.zone.constrain_gap(existing_expiry, new_expiry, 1) {
        config.remove_lease(existing);
        mark_as_orphan(&mut config, entry);
        successors.push(config);
    }
}

/// Replaces an entry with an orphan that has the same expiry.
fn mark_as_orphan<const W: usize>(config: &mut Configuration<W>, entry: usize) {
    let LeaseEntry { key, terms: LeaseTerms { mode, .. }, .. } = config.entries[entry];
    let terms = LeaseTerms {
        mode,
        permits: 1,
        lifetime: Span { lo: 0, hi: 0 },
        min_hold: None,
        offer: None,
    };
    let orphan = LeaseEntry {
        key,
        lease: ORPHAN,
        token: UNSEEN_TOKEN,
        terms,
        released: false,
        has_min_hold: false,
        lacks_min_hold: false,
        is_undelivered: false,
        unseen_owner: NO_OPERATION,
    };
    config.add_lease(orphan, Span { lo: 1, hi: i64::MAX / 4 });

    // Make both expiries equal. The new one is still unconstrained, so this cannot fail.
    let old = config.expiry_var(entry);
    if let Some(orphan) = config.find(key, ORPHAN) {
        let new = config.expiry_var(orphan);
        let _satisfiable =
            config.zone.constrain_gap(old, new, 0) && config.zone.constrain_gap(new, old, 0);
    }

    config.remove_lease(entry);
}

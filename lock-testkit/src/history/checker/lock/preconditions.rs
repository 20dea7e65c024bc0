//! The conditions under which a configuration allows an outcome, apart from timing.

use super::configuration::{Configuration, LeaseEntry, UNSEEN_TOKEN};
use super::open::OpenOps;
use super::partition::{Op, OpKind, Partition};
use crate::history::{ContentionReason, LeaseView, Mode, Policy};

/// The context that is needed to evaluate an outcome against a configuration.
#[derive(Clone, Copy, Debug)]
pub(super) struct Preconditions<'a, const W: usize> {
    pub(super) partition: &'a Partition,
    pub(super) open: &'a OpenOps<W>,
    pub(super) policy: Policy,
}

impl<const W: usize> Preconditions<'_, W> {
    /// Whether `config` explains the outcome of an operation that changes no lease. The leases
    /// that the operation observes must be live.
    pub(super) fn fits(&self, config: &Configuration<W>, op_index: u32) -> bool {
        let op = &self.partition.ops[op_index as usize];
        match &op.kind {
            OpKind::Held { reason } => self.may_reject(config, op_index, Some(*reason)),
            OpKind::TimedOut { needs_contention } => {
                !needs_contention
                    || config.used.binary_search(&op_index).is_ok()
                    || self.may_reject(config, op_index, None)
            }
            OpKind::Lost | OpKind::NotHeld => config.find_held(op.keys[0], op.lease).is_none(),
            OpKind::RevokedLease { token, .. } => config.find_token(op.keys[0], *token).is_none(),
            OpKind::State { leases, waiters } => {
                self.matches_leases(config, op, leases)
                    && waiters
                        .is_none_or(|count| self.matches_waiter_count(config, op_index, count))
            }
            _ => false,
        }
    }

    /// Whether an open operation [observes](OpenOps::observes) the expiry of a lease.
    pub(super) fn observes(&self, entry: &LeaseEntry) -> bool {
        self.open.observes(entry, self.partition)
    }

    /// Whether a lease that an open operation observes can have expired by `until`.
    #[inline]
    pub(super) fn has_due_lease(&self, config: &Configuration<W>, until: i64) -> bool {
        config
            .expiries()
            .any(|(entry, var)| config.zone.earliest(var) <= until && self.observes(entry))
    }

    /// Whether the backend may reject a request, for `reason` if the response has one.
    pub(super) fn may_reject(
        &self,
        config: &Configuration<W>,
        op_index: u32,
        reason: Option<ContentionReason>,
    ) -> bool {
        let op = &self.partition.ops[op_index as usize];
        if reason == Some(ContentionReason::Quarantine) || config.has_tombstone(op) {
            return true;
        }

        // A retry is rejected if its lease was released, and granted if it holds all its keys.
        let own_entry = |key: &u32| config.find(*key, op.lease);
        if op
            .keys
            .iter()
            .any(|key| own_entry(key).is_some_and(|entry| config.entries[entry].released))
        {
            return true;
        }
        let own_keys = op.keys.iter().filter(|key| own_entry(key).is_some()).count();
        if own_keys == op.keys.len() {
            return false;
        }

        let has_conflict =
            || own_keys > 0 || !op.keys.iter().all(|key| is_compatible(config, *key, op));
        let has_waiter = || {
            self.open
                .possible_waiters(op_index, self.partition, config, self.policy.tombstones)
                .next()
                .is_some()
        };
        match reason {
            Some(ContentionReason::Lease) if self.policy.honest_reasons => has_conflict(),
            Some(ContentionReason::Queue) if self.policy.honest_reasons => has_waiter(),
            _ => has_conflict() || has_waiter(),
        }
    }

    /// Whether nothing prevents a grant under a new token.
    pub(super) fn is_grantable(&self, config: &Configuration<W>, op_index: u32) -> bool {
        let op = &self.partition.ops[op_index as usize];
        let is_id_used = self.policy.tombstones && config.has_tombstone(op);
        !is_id_used
            && op.keys.iter().all(|key| config.find(*key, op.lease).is_none())
            && op.keys.iter().all(|key| is_compatible(config, *key, op))
            && !(self.policy.fifo && self.open.is_behind(op_index, config))
    }

    /// Whether the result of an `inspect` lists exactly the live leases, ignoring remaining TTLs.
    pub(super) fn matches_leases(
        &self,
        config: &Configuration<W>,
        op: &Op,
        views: &[LeaseView],
    ) -> bool {
        let mut matched = 0;
        for entry in config.entries.iter().filter(|entry| entry.key == op.keys[0]) {
            match views.iter().find(|view| view.token == entry.token && entry.token != UNSEEN_TOKEN)
            {
                Some(view) if view.mode.is_some_and(|mode| mode != entry.terms.mode) => {
                    return false;
                }
                Some(_) => matched += 1,
                None if entry.released => {}
                None => return false,
            }
        }

        matched == views.len()
    }

    /// Whether `count` requests may have been waiting.
    fn matches_waiter_count(&self, config: &Configuration<W>, op_index: u32, count: usize) -> bool {
        if count < self.open.definite_waiter_count(op_index, self.partition, config) {
            return false;
        }

        let possible =
            self.open.possible_waiters(op_index, self.partition, config, self.policy.tombstones);
        possible.take(count).count() == count
    }
}

/// Whether a request can share `key` with the other leases on it.
pub(super) fn is_compatible<const W: usize>(config: &Configuration<W>, key: u32, op: &Op) -> bool {
    let Some(terms) = op.terms else { return false };
    let mut others =
        config.entries.iter().filter(|entry| entry.key == key && entry.lease != op.lease);
    let Mode::Shared { limit } = terms.mode else {
        return others.next().is_none();
    };

    // All leases must be shared, and those with a limit must agree on it.
    let mut common_limit = limit;
    let mut permits_in_use = u64::from(terms.permits);
    for entry in others {
        let Mode::Shared { limit } = entry.terms.mode else {
            return false;
        };
        permits_in_use += u64::from(entry.terms.permits);
        common_limit = match (common_limit, limit) {
            (Some(one), Some(other)) if one != other => return false,
            (one, other) => one.or(other),
        };
    }

    common_limit.is_none_or(|limit| permits_in_use <= u64::from(limit))
}

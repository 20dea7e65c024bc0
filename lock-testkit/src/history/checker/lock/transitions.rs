//! The transition relation: the steps that lead from one configuration to its successors.
//!
//! This file has the effects that responses show. The others are in
//! [`unknown_outcomes`](super::unknown_outcomes).

use super::budget::Budget;
use super::configuration::{Configuration, LeaseEntry, NO_OPERATION, UNSEEN_TOKEN};
use super::expiry::{release_on_key, renew_on_key};
use super::partition::{LeaseTerms, Op, OpKind};
use super::preconditions::Preconditions;
use crate::history::{LeaseView, Mode, Slack, Span};

/// Generates the successors of one configuration, between two events.
#[derive(Debug)]
pub(super) struct Transitions<'a, const W: usize> {
    pub(super) preconditions: Preconditions<'a, W>,
    pub(super) slack: Slack,
    pub(super) budget: &'a Budget,
    /// The source configuration, restricted to the timings in which its observed leases are live.
    pub(super) from: &'a Configuration<W>,
    /// The successors so far. The zone of each has the times at which its step can happen.
    pub(super) successors: Vec<Configuration<W>>,
}

impl<'a, const W: usize> Transitions<'a, W> {
    /// Generates a successor for every step that an open operation can take.
    pub(super) fn generate(&mut self) {
        let open = self.preconditions.open;

        // Operations whose response says what they did.
        for slot in open.mutating.without(&self.from.linearized).iter() {
            self.within_budget(|this| this.apply_outcome(open.op_in(slot), slot));
        }

        // What acquires may have done without their response showing it.
        for &op_index in &open.timed_out {
            self.within_budget(|this| this.unseen_grant(op_index));
        }
        for &op_index in &open.may_requeue {
            self.within_budget(|this| this.act_before_return(op_index));
        }
        for &op_index in &open.may_give_up {
            self.within_budget(|this| this.give_up(op_index));
        }

        // Operations with an unknown outcome.
        if open.has_unknown_acquire_or_revoke() {
            for op_index in open.unknown_acquires(self.from) {
                self.within_budget(|this| this.unseen_grant(op_index));
                self.within_budget(|this| this.unseen_renewal(op_index));
            }
            for &op_index in &open.unknown_revokes {
                self.within_budget(|this| this.unseen_revocation(op_index));
            }
        }
        for (index, entry) in self.from.entries.iter().enumerate() {
            if open.may_change_unseen(entry) {
                self.within_budget(|this| this.unseen_changes(index));
            }
        }
    }

    /// Tries a step unless the budget is spent, and accounts for the memory of its successors.
    #[inline]
    pub(super) fn within_budget(&mut self, step: impl FnOnce(&mut Self)) {
        if self.budget.is_spent() {
            return;
        }

        let before = self.successors.len();
        step(self);
        if let Some(added) = self.successors.get(before) {
            self.budget.keep(added.weight().saturating_mul(self.successors.len()));
        }
    }

    pub(super) fn op(&self, op_index: u32) -> &'a Op {
        &self.preconditions.partition.ops[op_index as usize]
    }

    pub(super) fn is_used(&self, op_index: u32) -> bool {
        self.from.used.binary_search(&op_index).is_ok()
    }

    /// Linearizes an operation with the outcome in its response, if that is possible.
    fn apply_outcome(&mut self, op_index: u32, slot: u32) {
        let op = self.op(op_index);
        let is_held = self.from.find_held(op.keys[0], op.lease).is_some();
        let from = self.from;
        let next = || {
            let mut next = from.clone();
            next.linearized.insert(slot);
            next
        };

        match &op.kind {
            OpKind::Granted { token } => self.apply_grant(next, op_index, *token),
            OpKind::Extended { lifetime } if is_held => {
                self.renew(next(), &op.keys, op.lease, Some(*lifetime));
            }
            OpKind::Downgraded if is_held => self.downgrade(next(), op),
            OpKind::Released if is_held => self.release(next(), op),
            OpKind::NotHeld if !is_held => {
                let mut next = next();
                next.add_tombstone(op.keys[0], op.lease);
                self.successors.push(next);
            }
            OpKind::State { leases, .. } if self.preconditions.fits(self.from, op_index) => {
                self.apply_inspect(next(), op.keys[0], leases);
            }
            OpKind::Revoked { leases } => {
                let on_key = || self.from.entries.iter().filter(|entry| entry.key == op.keys[0]);
                let unreleased = on_key().filter(|entry| !entry.released).count();
                if (unreleased..=on_key().count()).contains(leases) {
                    self.revoke(next(), op.keys[0]);
                }
            }
            OpKind::RevokedLease { token, leases: 1 } => {
                if let Some(entry) = self.from.find_token(op.keys[0], *token) {
                    let mut next = next();
                    next.remove_lease(entry);
                    self.successors.push(next);
                }
            }
            _ => {}
        }
    }

    /// Linearizes an acquire that returned `token`, either as a retry for a live lease or as a new
    /// grant.
    fn apply_grant(&mut self, next: impl Fn() -> Configuration<W>, op_index: u32, token: u64) {
        let op = self.op(op_index);
        if self.is_live(op, token) {
            let entry = self.from.find_held(op.keys[0], op.lease);
            if entry.is_some_and(|entry| self.from.entries[entry].lacks_min_hold) {
                return;
            }

            let mut next = next();
            for own in next.entries.iter_mut().filter(|entry| entry.lease == op.lease) {
                own.is_undelivered &= !op.has_key(own.key);
            }

            // A waiter may return its lease unchanged, but must renew an offer to accept it.
            let is_held = op.keys.iter().all(|key| self.from.find_held(*key, op.lease).is_some());
            let is_offer = entry.is_some_and(|entry| self.from.entries[entry].terms.is_offer());
            if op.waits && is_held && !is_offer {
                self.successors.push(next.clone());
            }

            for offer in next.entries.iter_mut().filter(|entry| entry.unseen_owner == op_index) {
                offer.unseen_owner = NO_OPERATION;
            }
            self.renew(next, &op.keys, op.lease, op.terms.map(|terms| terms.lifetime));
        } else if let Some(terms) = op.terms
            && self.is_next_token(op, token)
            && self.preconditions.is_grantable(self.from, op_index)
        {
            self.grant(terms, next(), op, token, NO_OPERATION);
        }
    }

    /// Whether `token` is, on each of the keys, the smallest token from a response that has not
    /// been granted yet.
    fn is_next_token(&self, op: &Op, token: u64) -> bool {
        op.keys.iter().all(|key| {
            let granted = self.from.tokens[*key as usize].granted as usize;
            self.preconditions.partition.tokens[*key as usize].get(granted) == Some(&token)
        })
    }

    /// Whether a request already has a lease with `token` that a retry returns.
    /// [`UNSEEN_TOKEN`] matches any token.
    pub(super) fn is_live(&self, op: &Op, token: u64) -> bool {
        op.keys.iter().all(|key| {
            self.from.find_renewable(*key, op.lease).is_some_and(|entry| {
                let entry = &self.from.entries[entry];
                let same_terms = |terms: LeaseTerms| {
                    terms.mode == entry.terms.mode && terms.permits == entry.terms.permits
                };
                (token == UNSEEN_TOKEN || entry.token == token) && op.terms.is_some_and(same_terms)
            })
        })
    }

    /// Grants a new lease with `token`, unless that would grant tokens out of order.
    ///
    /// An [`UNSEEN_TOKEN`] takes the smallest free value, which must be below the next token that
    /// appears in a response.
    pub(super) fn grant(
        &mut self,
        terms: LeaseTerms,
        mut next: Configuration<W>,
        op: &Op,
        token: u64,
        unseen_owner: u32,
    ) {
        let last = op.keys.iter().map(|key| next.tokens[*key as usize].last).max().unwrap_or(0);
        let value = if token == UNSEEN_TOKEN { last.saturating_add(1) } else { token };
        if value <= last {
            return;
        }

        let observed_tokens = &self.preconditions.partition.tokens;
        let has_min_hold = terms.min_hold.is_some();
        let lacks_min_hold =
            !has_min_hold && op.terms.is_some_and(|requested| requested.min_hold.is_some());

        for &key in &op.keys {
            let tokens = &mut next.tokens[key as usize];
            match observed_tokens[key as usize].get(tokens.granted as usize) {
                Some(&upcoming) if upcoming == value && token != UNSEEN_TOKEN => {
                    tokens.granted += 1;
                }
                Some(&upcoming) if upcoming <= value => return,
                _ => {}
            }
            tokens.last = value;

            let entry = LeaseEntry {
                key,
                lease: op.lease,
                token,
                terms,
                released: false,
                has_min_hold,
                lacks_min_hold,
                is_undelivered: has_min_hold && unseen_owner != NO_OPERATION,
                unseen_owner,
            };
            next.add_lease(entry, terms.lifetime);

            self.budget.copy(&next, self.successors.len());
            if self.budget.is_spent() {
                return;
            }
        }

        self.successors.push(next);
    }

    /// Renews a lease on each of `keys`. A renewal never shortens a lease.
    pub(super) fn renew(
        &mut self,
        next: Configuration<W>,
        keys: &[u32],
        lease: u32,
        lifetime: Option<Span>,
    ) {
        let Some(lifetime) = lifetime else { return };

        self.budget.on_each_key(next, keys, &mut self.successors, |config, key, renewed| {
            renew_on_key(config, key, lease, lifetime, renewed);
        });
    }

    /// Downgrades a lease: an exclusive one becomes a read lock, and a read lock stays one. Other
    /// shared leases can't be downgraded.
    pub(super) fn downgrade(&mut self, mut next: Configuration<W>, op: &Op) {
        let Some(entry) = next.find_held(op.keys[0], op.lease) else { return };
        let terms = &mut next.entries[entry].terms;
        let is_read_lock = terms.mode == Mode::Shared { limit: None } && terms.permits == 1;

        if terms.mode == Mode::Exclusive || is_read_lock {
            terms.mode = Mode::Shared { limit: None };
            terms.permits = 1;
            self.successors.push(next);
        }
    }

    pub(super) fn release(&mut self, mut next: Configuration<W>, op: &Op) {
        if op.needs_tombstone {
            next.add_tombstone(op.keys[0], op.lease);
        }
        release_on_key(next, op.keys[0], op.lease, &mut self.successors);
    }

    pub(super) fn revoke(&mut self, mut next: Configuration<W>, key: u32) {
        while let Some(entry) = next.entries.iter().rposition(|entry| entry.key == key) {
            next.remove_lease(entry);
        }
        self.successors.push(next);
    }

    /// Linearizes an `inspect` that returned remaining TTLs, which narrow down the expiries.
    fn apply_inspect(&mut self, mut next: Configuration<W>, key: u32, views: &[LeaseView]) {
        for (entry, var) in self.from.expiries().filter(|(entry, _)| entry.key == key) {
            let view = views.iter().find(|view| view.token == entry.token);
            let Some(remaining) = view.and_then(|view| view.remaining_ns) else {
                continue;
            };

            // Each of the two constraints can add a row to the zone, and then rewrite all of it.
            self.budget.spend(4 * next.zone.words());
            self.budget.copy(&next, self.successors.len());
            let span = self.slack.remaining(remaining);
            if self.budget.is_spent() || !next.zone.constrain_remaining(var, span) {
                return;
            }
        }

        self.successors.push(next);
    }
}

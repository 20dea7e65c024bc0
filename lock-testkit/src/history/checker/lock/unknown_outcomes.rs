//! Transitions that no response shows.
//!
//! A call whose response was lost may still have granted, renewed or released a lease. A waiter may
//! also get a lease and lose it again before it returns. Such effects are called *unseen*.

use smallvec::SmallVec;

use super::configuration::{LeaseEntry, NO_OPERATION, NO_SLOT, UNSEEN_TOKEN, insert_sorted};
use super::expiry::release_on_key;
use super::partition::{NO_LEASE, Op, OpKind};
use super::transitions::Transitions;

impl<const W: usize> Transitions<'_, W> {
    /// Generates the unseen grants that a request may get. It gets at most one, unless it may queue
    /// again.
    pub(super) fn unseen_grant(&mut self, op_index: u32) {
        if self.is_used(op_index) || !self.preconditions.is_grantable(self.from, op_index) {
            return;
        }

        let op = self.op(op_index);
        let mut next = self.from.clone();
        match op.kind {
            _ if !op.may_requeue => insert_sorted(&mut next.used, op_index),
            OpKind::Granted { .. } if op.queued => insert_sorted(&mut next.requeued, op_index),
            // From now on, the request's own lease explains the contention.
            OpKind::TimedOut { .. } => {
                next.linearized.insert(self.preconditions.open.slot(op_index));
            }
            _ => {}
        }

        let mut tokens = self.possible_tokens(op);
        if !self.has_equivalent_reader(op) {
            tokens.push(UNSEEN_TOKEN);
        }

        if let Some(offer) = op.as_offer() {
            for &token in &tokens {
                self.grant(offer, next.clone(), op, token, op_index);
            }
        }

        // The token in the response belongs to the last grant, not to an earlier one.
        tokens.retain(|token| !matches!(op.kind, OpKind::Granted { token: own } if own == *token));
        for terms in op.terms.into_iter().chain(op.without_min_hold()) {
            for &token in &tokens {
                self.grant(terms, next.clone(), op, token, op_index);
            }
        }
    }

    /// Whether these keys already have an unseen reader whose lease can end at any time.
    ///
    /// A second one adds no possibility. If it would end later, the first can end when it begins.
    /// Otherwise it need not begin at all.
    fn has_equivalent_reader(&self, op: &Op) -> bool {
        let is_equivalent = |entry: &LeaseEntry| {
            let can_end_any_time =
                entry.unseen_owner != NO_OPERATION && !entry.released && !entry.has_min_hold;
            if !can_end_any_time || entry.token != UNSEEN_TOKEN {
                return false;
            }

            let other = self.op(entry.unseen_owner);
            other.is_anonymous && other.keys == op.keys
        };

        op.is_anonymous && self.from.entries.iter().any(is_equivalent)
    }

    /// Lets a waiter get a grant before the one that it returns, or renew the lease that it will
    /// return.
    pub(super) fn act_before_return(&mut self, op_index: u32) {
        let op = self.op(op_index);
        match op.kind {
            // `generate` already tries the grants of everything in `OpenOps::timed_out`.
            OpKind::TimedOut { .. } => {}
            OpKind::Granted { token }
                if self.from.linearized.contains(self.preconditions.open.slot(op_index)) =>
            {
                if self.is_live(op, token) {
                    self.renew_before_return(op);
                }
            }
            _ => self.unseen_grant(op_index),
        }
    }

    /// Renews the lease of a waiter whose call has not returned yet.
    fn renew_before_return(&mut self, op: &Op) {
        self.renew(self.from.clone(), &op.keys, op.lease, op.terms.map(|terms| terms.lifetime));
    }

    /// Lets a retried acquire with an unknown outcome renew its live lease.
    pub(super) fn unseen_renewal(&mut self, op_index: u32) {
        let op = self.op(op_index);
        if self.is_used(op_index) || !self.is_live(op, UNSEEN_TOKEN) {
            return;
        }
        if op.may_requeue {
            return self.renew_before_return(op);
        }

        let mut next = self.from.clone();
        insert_sorted(&mut next.used, op_index);
        self.renew(next, &op.keys, op.lease, op.terms.map(|terms| terms.lifetime));
    }

    /// Lets a revocation with an unknown outcome take effect, if its key is locked.
    pub(super) fn unseen_revocation(&mut self, op_index: u32) {
        let op = self.op(op_index);
        let key = op.keys[0];
        if let OpKind::MayRevokeLease { token } = op.kind {
            return self.unseen_lease_revocation(op_index, key, token);
        }

        if !self.is_used(op_index) && self.from.entries.iter().any(|entry| entry.key == key) {
            let mut next = self.from.clone();
            insert_sorted(&mut next.used, op_index);
            self.revoke(next, key);
        }
    }

    /// Lets a `revoke_lease` with an unknown outcome end the lease with `token`. If no response
    /// shows that token, it may belong to any lease whose token is unseen.
    fn unseen_lease_revocation(&mut self, op_index: u32, key: u32, token: u64) {
        if self.is_used(op_index) {
            return;
        }

        let is_shown = self.preconditions.partition.shows_token(key, token);
        for (index, entry) in self.from.entries.iter().enumerate() {
            let may_have_token = entry.token == token || (entry.token == UNSEEN_TOKEN && !is_shown);
            if entry.key == key && may_have_token {
                self.within_budget(|this| {
                    let mut next = this.from.clone();
                    insert_sorted(&mut next.used, op_index);
                    next.remove_lease(index);
                    this.successors.push(next);
                });
            }
        }
    }

    /// Returns the tokens from responses that an unseen grant may have had: the next one on each of
    /// its keys, unless it belongs to another lease.
    fn possible_tokens(&self, op: &Op) -> SmallVec<u64, 2> {
        let partition = self.preconditions.partition;
        let mut tokens: SmallVec<u64, 2> = SmallVec::new();
        for &key in &op.keys {
            let granted = self.from.tokens[key as usize].granted as usize;
            let Some(&token) = partition.tokens[key as usize].get(granted) else {
                continue;
            };

            let owner = partition.owners[key as usize].get(&token);
            if owner.is_none_or(|owner| *owner == op.lease) && !tokens.contains(&token) {
                tokens.push(token);
            }
        }

        tokens
    }

    /// Generates the unseen renewals, downgrades, releases and abandonments of the lease at
    /// `index`.
    pub(super) fn unseen_changes(&mut self, index: usize) {
        let entry = self.from.entries[index];
        if entry.released && entry.is_undelivered {
            let mut next = self.from.clone();
            next.remove_lease(index);
            self.successors.push(next);
        }
        if entry.released || entry.lease == NO_LEASE {
            return;
        }

        // The acquire that got the lease may renew or abandon it, on all its keys at once.
        if entry.unseen_owner != NO_OPERATION && self.is_first_key(&entry) {
            let op = self.op(entry.unseen_owner);
            if op.may_requeue && self.is_live(op, UNSEEN_TOKEN) {
                self.renew_before_return(op);
            }
            if matches!(op.kind, OpKind::TimedOut { .. } | OpKind::MayAcquire) {
                self.abandon(entry.unseen_owner);
            }
        }

        // Other calls on this lease may take effect.
        for op_index in self.preconditions.open.unknown_calls_on(entry.lease, self.from) {
            let op = self.op(op_index);
            if op.keys[0] != entry.key {
                continue;
            }

            self.within_budget(|this| {
                let mut next = this.from.clone();
                insert_sorted(&mut next.used, op_index);
                match &op.kind {
                    OpKind::MayExtend { lifetime } => {
                        this.renew(next, &op.keys, op.lease, Some(*lifetime));
                    }
                    OpKind::MayDowngrade => this.downgrade(next, op),
                    _ => this.release(next, op),
                }
            });
        }
    }

    /// Whether `entry` is the first of its lease, which has one entry per key.
    fn is_first_key(&self, entry: &LeaseEntry) -> bool {
        let first = self.from.entries.iter().find(|other| {
            other.lease == entry.lease
                && other.unseen_owner == entry.unseen_owner
                && !other.released
        });
        first.is_some_and(|first| first.key == entry.key)
    }

    /// Lets a request that may still be waiting give up. This only matters if other operations use
    /// its id. A request that timed out must have met contention first.
    pub(super) fn give_up(&mut self, op_index: u32) {
        let op = self.op(op_index);
        let held = op.keys.iter().any(|key| self.from.find_held(*key, op.lease).is_some());
        let slot = self.preconditions.open.slot(op_index);
        let may_stop_waiting = slot == NO_SLOT || self.from.linearized.contains(slot);

        if may_stop_waiting && !self.is_used(op_index) && (held || op.needs_tombstone) {
            self.abandon(op_index);
        }
    }

    /// Abandons a request: its leases end on every key, and its id gets a tombstone.
    ///
    /// For a waiting acquire, no minimum hold delays this. The hold only begins when the caller
    /// receives the grant, and a server cannot tell whether that has happened.
    fn abandon(&mut self, op_index: u32) {
        let op = self.op(op_index);
        let mut next = self.from.clone();
        insert_sorted(&mut next.used, op_index);
        if op.needs_tombstone {
            op.keys.iter().for_each(|key| next.add_tombstone(*key, op.lease));
        }

        let ends_at_once = |entry: &LeaseEntry| {
            op.waits && (entry.unseen_owner != NO_OPERATION || !self.slack.is_exact())
        };
        self.budget.on_each_key(
            next,
            &op.keys,
            &mut self.successors,
            |mut config, key, released| match config.find_held(key, op.lease) {
                Some(entry) if ends_at_once(&config.entries[entry]) => {
                    config.remove_lease(entry);
                    released.push(config);
                }
                Some(_) => release_on_key(config, key, op.lease, released),
                None => released.push(config),
            },
        );
    }
}

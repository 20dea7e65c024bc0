//! The search: a forward reachability analysis that carries all possible configurations from event
//! to event.
//!
//! Between two events, it generates everything that open operations and expiries can lead to. When
//! an operation returns, it drops the configurations that do not explain the outcome.

use super::Options;
use super::budget::Budget;
use super::configuration::{Configuration, NO_OPERATION, NO_SLOT, Slots, remove_sorted};
use super::expiry::expire;
use super::explain::{Impasse, impasse};
use super::open::OpenOps;
use super::orphans::orphan_on_key;
use super::partition::{Event, EventKind, OpKind, Partition};
use super::preconditions::Preconditions;
use super::table::Table;
use super::transitions::Transitions;
use crate::history::LimitReached;

/// The budget for subsumption checks. Where many configurations are similar, comparing them takes
/// most of the time.
const COMPARISONS_PER_CONFIGURATION: u64 = 20;

/// Carrying this many small configurations past an event takes about as long as exploring one.
const CARRIED_PER_EXPLORED: usize = 16;

/// Why a search ended early.
#[derive(Debug)]
pub(super) enum Stop {
    Violation(Box<Impasse>),
    Limit(LimitReached),
}

/// The state of the search over one partition.
#[derive(Debug)]
pub(super) struct Search<'a, const W: usize> {
    partition: &'a Partition,
    options: &'a Options,
    open: OpenOps<W>,
    /// The configurations that are possible now.
    frontier: Vec<Configuration<W>>,
    /// The work list of configurations that are reachable before the next event. It is empty
    /// whenever an event is applied.
    reachable: Table<W>,
    /// A scratch table for removing subsumed configurations from the frontier.
    dedup: Table<W>,
    now: i64,
    pub(super) budget: Budget,
    /// The largest size of the frontier so far.
    pub(super) widest: usize,
}

impl<'a, const W: usize> Search<'a, W> {
    pub(super) fn new(partition: &'a Partition, options: &'a Options, max_explored: u64) -> Self {
        let now = partition.events.first().map_or(0, |event| event.at);
        let comparisons = max_explored.saturating_mul(COMPARISONS_PER_CONFIGURATION);

        Self {
            partition,
            options,
            open: OpenOps::new(partition),
            frontier: vec![Configuration::initial(partition.keys.len(), now)],
            reachable: Table::new(comparisons),
            dedup: Table::new(comparisons),
            now,
            budget: Budget::new(max_explored, options.limits.alive),
            widest: 1,
        }
    }

    pub(super) fn run(&mut self) -> Result<(), Stop> {
        for event in &self.partition.events {
            self.process(*event)?;

            self.budget.explore(self.frontier.len() / CARRIED_PER_EXPLORED);
            for config in &self.frontier {
                self.budget.spend(self.open.words_to_try(config));
            }
            self.check_limits()?;
        }
        Ok(())
    }

    fn preconditions(&self) -> Preconditions<'_, W> {
        Preconditions { partition: self.partition, open: &self.open, policy: self.options.policy }
    }

    /// Advances time to an event, and applies it.
    fn process(&mut self, event: Event) -> Result<(), Stop> {
        if event.at > self.now || event.kind != EventKind::Invoked {
            self.advance_to(event.at)?;
        }

        let op = &self.partition.ops[event.op as usize];
        match event.kind {
            EventKind::Invoked => {
                self.open.invoke(event.op, self.partition);
                self.decide_observed_expiries()?;

                // A new waiter can explain the outcomes of other pure operations.
                if op.waits {
                    self.linearize_all_pure();
                } else if op.is_pure() {
                    self.linearize_if_fits(event.op);
                }
            }
            EventKind::Enqueued => self.open.enqueue(event.op, self.partition),
            EventKind::Overdue => {
                self.open.lose_position(event.op);
                self.linearize_all_pure();
            }
            EventKind::Closed => {
                self.close(event.op)?;
                if op.waits {
                    self.linearize_all_pure();
                }
            }
        }

        Ok(())
    }

    /// Tells apart whether the leases that a new operation observes have expired by now.
    fn decide_observed_expiries(&mut self) -> Result<(), Stop> {
        let preconditions = self.preconditions();
        if self.frontier.iter().any(|config| preconditions.has_due_lease(config, self.now)) {
            self.advance_to(self.now)?;
        }
        Ok(())
    }

    /// Linearizes every open pure operation in each configuration that it fits.
    fn linearize_all_pure(&mut self) {
        let preconditions = Preconditions {
            partition: self.partition,
            open: &self.open,
            policy: self.options.policy,
        };
        for config in &mut self.frontier {
            linearize_pure(&preconditions, config);
        }
    }

    /// Linearizes one pure operation in each configuration that it fits.
    fn linearize_if_fits(&mut self, op_index: u32) {
        let preconditions = Preconditions {
            partition: self.partition,
            open: &self.open,
            policy: self.options.policy,
        };
        let slot = preconditions.open.slot(op_index);
        for config in &mut self.frontier {
            if preconditions.fits(config, op_index) {
                config.linearized.insert(slot);
            }
        }
    }

    /// Advances time to `to`, exploring everything that can happen until then.
    fn advance_to(&mut self, to: i64) -> Result<(), Stop> {
        let mut needs_expansion = false;
        for mut config in std::mem::take(&mut self.frontier) {
            if self.is_quiescent(&config, to) {
                if config.zone.advance_to(to) {
                    config.remove_ended(to, &self.budget);
                    self.frontier.push(config);
                }
            } else {
                config.zone.elapse(to);
                self.reachable.insert(config, &self.open.pure);
                needs_expansion = true;
            }
        }

        self.now = to;
        if !needs_expansion {
            return Ok(());
        }

        // Successors are appended to the work list, so this runs until no new one is found.
        let mut index = 0;
        while index < self.reachable.end_index() {
            self.expand(index, to)?;
            index += 1;
        }

        self.rebuild_frontier(to);
        self.check_limits()
    }

    /// Adds the reachable configurations that are possible at time `to` to the frontier.
    fn rebuild_frontier(&mut self, to: i64) {
        let pure = self.open.pure;
        for config in self.frontier.drain(..) {
            self.dedup.insert(config, &pure);
        }

        for mut config in self.reachable.drain() {
            let is_observed = |entry: &_| self.open.observes(entry, self.partition);
            if config.zone.constrain_now(to) && config.constrain_live(to, &self.budget, is_observed)
            {
                config.remove_ended(to, &self.budget);
                self.dedup.insert(config, &pure);
            }
        }

        self.frontier.extend(self.dedup.drain());
        self.widest = self.widest.max(self.frontier.len());
    }

    /// Whether nothing that an open operation observes can happen to a configuration until `to`.
    fn is_quiescent(&self, config: &Configuration<W>, to: i64) -> bool {
        if !self.open.mutating.is_subset(&config.linearized)
            || self.open.has_unknown_acquire_or_revoke()
            || !self.open.timed_out.is_empty()
            || !self.open.may_requeue.is_empty()
        {
            return false;
        }

        !config.entries.iter().any(|entry| self.open.may_change_unseen(entry))
            && !self.preconditions().has_due_lease(config, to)
    }

    /// Generates the successors of the configuration at `index` in the work list.
    fn expand(&mut self, index: usize, to: i64) -> Result<(), Stop> {
        let Some(config) = self.reachable.get(index) else {
            return Ok(());
        };

        let preconditions = self.preconditions();
        let budget = &self.budget;
        let is_observed = |entry: &_| preconditions.observes(entry);
        budget.spend(self.open.words_to_try(config));

        // Either some leases expire,
        let mut successors = Vec::new();
        let mut restricted = None;
        let mut from = Some(config);
        if preconditions.has_due_lease(config, to) {
            expire(config.clone(), to, budget, is_observed, &mut successors);

            let live = restricted.insert(config.clone());
            from = live.constrain_live(to, budget, is_observed).then_some(live);
        }

        // or an operation takes effect while all of them are live.
        if let Some(from) = from {
            let slack = self.options.slack;
            let expired = successors.len();
            let mut transitions = Transitions { preconditions, slack, budget, from, successors };
            transitions.generate();
            successors = transitions.successors;
            budget.explore(successors.len() - expired);
        }

        for mut config in successors {
            self.budget.spend(self.open.words_to_try(&config));
            if self.budget.is_spent() {
                break;
            }

            let preconditions = Preconditions {
                partition: self.partition,
                open: &self.open,
                policy: self.options.policy,
            };
            linearize_pure(&preconditions, &mut config);
            config.zone.elapse(to);
            self.reachable.insert(config, &self.open.pure);
        }

        self.check_limits()
    }

    fn check_limits(&self) -> Result<(), Stop> {
        self.budget.keep(self.reachable.weight());
        self.budget.check().map_err(Stop::Limit)?;
        if let Some(count) = self.reachable.excess_comparisons().or(self.dedup.excess_comparisons())
        {
            return Err(Stop::Limit(LimitReached::Compared(count)));
        }
        Ok(())
    }

    /// Closes an operation that has returned or can no longer take effect. Fails if no
    /// configuration explains its outcome.
    fn close(&mut self, op_index: u32) -> Result<(), Stop> {
        let op = &self.partition.ops[op_index as usize];
        let slot = self.open.slot(op_index);

        // Keep the configurations in which it was linearized, and has no unseen lease left.
        let got_nothing = op.may_requeue && matches!(op.kind, OpKind::FailedWait);
        if slot != NO_SLOT || got_nothing {
            let explains_outcome = |config: &Configuration<W>| {
                (slot == NO_SLOT || config.linearized.contains(slot))
                    && !config.has_unseen_grant(op_index)
            };
            if !self.frontier.iter().any(explains_outcome) {
                let found = impasse(&self.preconditions(), &self.frontier, op_index, self.now);
                return Err(Stop::Violation(Box::new(found)));
            }
            self.frontier.retain(explains_outcome);
        }

        let leaves_tombstone = op.needs_tombstone && matches!(op.kind, OpKind::TimedOut { .. });
        for config in &mut self.frontier {
            forget_operation(config, op_index, slot);
            if leaves_tombstone {
                op.keys.iter().for_each(|key| config.add_tombstone(*key, op.lease));
            }
        }

        if op.is_anonymous {
            for config in std::mem::take(&mut self.frontier) {
                self.budget.on_each_key(
                    config,
                    &op.keys,
                    &mut self.frontier,
                    |config, key, all| {
                        orphan_on_key(config, key, op.lease, all);
                    },
                );
            }
        }

        self.open.close(op_index, self.partition);
        if matches!(op.kind, OpKind::Released | OpKind::NotHeld) && self.options.policy.tombstones {
            self.close_tombstoned(op.keys[0], op.lease);
        }

        self.prune_frontier();
        Ok(())
    }

    /// Closes the acquires with an unknown outcome whose id now has a tombstone.
    fn close_tombstoned(&mut self, key: u32, lease: u32) {
        for op_index in self.open.close_tombstoned(key, lease, self.partition) {
            for config in &mut self.frontier {
                forget_operation(config, op_index, NO_SLOT);
            }
        }
    }

    /// Removes the configurations that are subsumed, now that a closed operation no longer
    /// distinguishes them.
    fn prune_frontier(&mut self) {
        if self.frontier.len() < 2 {
            return;
        }

        let pure: Slots<W> = self.open.pure;
        for config in self.frontier.drain(..) {
            self.dedup.insert(config, &pure);
        }
        self.frontier.extend(self.dedup.drain());
    }
}

/// Removes an operation that was closed from a configuration.
fn forget_operation<const W: usize>(config: &mut Configuration<W>, op_index: u32, slot: u32) {
    if slot != NO_SLOT {
        config.linearized.remove(slot);
    }
    remove_sorted(&mut config.used, op_index);
    remove_sorted(&mut config.requeued, op_index);

    for entry in &mut config.entries {
        if entry.unseen_owner == op_index {
            entry.unseen_owner = NO_OPERATION;
        }
    }
}

/// Linearizes the open pure operations that fit. They change no state, so doing this eagerly loses
/// no possibility.
fn linearize_pure<const W: usize>(
    preconditions: &Preconditions<'_, W>,
    config: &mut Configuration<W>,
) {
    for slot in preconditions.open.pure.without(&config.linearized).iter() {
        if preconditions.fits(config, preconditions.open.op_in(slot)) {
            config.linearized.insert(slot);
        }
    }
}

//! The search: a forward reachability analysis that carries all possible configurations from event
//! to event.
//!
//! Between two events, it generates everything that open operations and expiries can lead to. When
//! an operation returns, it drops the configurations that do not explain the outcome.

use super::Options;
use super::configuration::{Configuration, NO_OPERATION, NO_SLOT, Slots, remove_sorted};
use super::explain::{Impasse, impasse};
use super::open::OpenOps;
use super::orphans::orphan_lease;
use super::partition::{Event, EventKind, OpKind, Partition};
use super::preconditions::Preconditions;
use super::table::Table;
use super::transitions::Transitions;
use crate::history::LimitReached;

/// The budget for subsumption checks. Where many configurations are similar, comparing them takes
/// most of the time.
const COMPARISONS_PER_CONFIGURATION: u64 = 20;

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
    /// The limit on `explored`.
    max_explored: u64,
    /// The number of configurations generated so far.
    pub(super) explored: u64,
    /// The largest size of the frontier so far.
    pub(super) widest: usize,
}

impl<'a, const W: usize> Search<'a, W> {
    pub(super) fn new(partition: &'a Partition, options: &'a Options) -> Self {
        let now = partition.events.first().map_or(0, |event| event.at);
        let max_explored = options.limits.for_events(partition.events.len());
        let comparisons = max_explored.saturating_mul(COMPARISONS_PER_CONFIGURATION);

        Self {
            partition,
            options,
            open: OpenOps::new(partition),
            frontier: vec![Configuration::initial(partition.keys.len(), now)],
            reachable: Table::new(comparisons),
            dedup: Table::new(comparisons),
            max_explored,
            now,
            explored: 0,
            widest: 1,
        }
    }

    pub(super) fn run(&mut self) -> Result<(), Stop> {
        for event in &self.partition.events {
            self.process(*event)?;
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
            let mut zone = config.zone.clone();
            if zone.constrain_now(to) && config.constrain_all_live(&mut zone) {
                config.zone = zone;
                self.dedup.insert(config, &pure);
            }
        }

        self.frontier.extend(self.dedup.drain());
        self.widest = self.widest.max(self.frontier.len());
    }

    /// Whether nothing can happen to a configuration until `to`.
    fn is_quiescent(&self, config: &Configuration<W>, to: i64) -> bool {
        if !self.open.mutating.is_subset(&config.linearized)
            || self.open.has_unknown_acquire_or_revoke()
            || !self.open.timed_out.is_empty()
            || !self.open.may_requeue.is_empty()
        {
            return false;
        }

        config.entries.iter().enumerate().all(|(index, entry)| {
            entry.unseen_owner == NO_OPERATION
                && !(entry.released && entry.is_undelivered)
                && !self.open.has_unknown_calls_on(entry.lease)
                && config.zone.earliest(config.expiry_var(index)) > to
        })
    }

    /// Generates the successors of the configuration at `index` in the work list.
    fn expand(&mut self, index: usize, to: i64) -> Result<(), Stop> {
        let Some(config) = self.reachable.get(index) else {
            return Ok(());
        };

        // Either some leases expire,
        let mut successors = Vec::new();
        let max_successors = self.options.limits.alive;
        if (0..config.entries.len())
            .any(|entry| config.zone.earliest(config.expiry_var(entry)) <= to)
        {
            expire(config.clone(), 0, false, to, max_successors, &mut successors);
        }
        if successors.len() > max_successors {
            return Err(Stop::Limit(LimitReached::Alive(successors.len())));
        }

        // or an operation takes effect while all of them are live.
        let mut from = config.clone();
        let mut zone = from.zone.clone();
        if from.constrain_all_live(&mut zone) {
            from.zone = zone;
            let slack = self.options.slack;
            let mut transitions =
                Transitions { preconditions: self.preconditions(), slack, from: &from, successors };
            transitions.generate();
            successors = transitions.successors;
        }

        self.explored += successors.len() as u64;
        for mut config in successors {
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
        let limits = self.options.limits;
        if self.explored > self.max_explored {
            return Err(Stop::Limit(LimitReached::Explored(self.explored)));
        }
        if self.reachable.len() > limits.alive {
            return Err(Stop::Limit(LimitReached::Alive(self.reachable.len())));
        }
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
            let with_orphans = self.frontier.drain(..).flat_map(|config| orphan_lease(config, op));
            self.frontier = with_orphans.collect();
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

/// Generates a successor for each subset of the leases from index `first` on that can have expired
/// by `to`, while the rest are live.
///
/// `any_expired` says whether a lease before `first` has expired, since at least one must. The
/// recursion stops once it exceeds `max_successors`.
fn expire<const W: usize>(
    mut config: Configuration<W>,
    first: usize,
    any_expired: bool,
    to: i64,
    max_successors: usize,
    successors: &mut Vec<Configuration<W>>,
) {
    for entry in first..config.entries.len() {
        let var = config.expiry_var(entry);
        if config.zone.earliest(var) > to {
            continue;
        }

        let mut next = config.clone();
        if next.zone.constrain_expired(var) {
            if let Some(held) = next.with_only_min_hold(entry) {
                expire(held, entry + 1, true, to, max_successors, successors);
            }
            if next.remove_after_min_hold(entry) {
                expire(next, entry, true, to, max_successors, successors);
            }
        }

        // Prune here, so that no subset is explored that is impossible at every instant.
        if !config.zone.constrain_live(var) || successors.len() > max_successors {
            return;
        }
    }

    if any_expired {
        successors.push(config);
    }
}

//! Splits a history into partitions, and converts its operations for the search.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smallvec::SmallVec;

use super::Options;
use super::partition::{Event, EventKind, LeaseTerms, NO_LEASE, Op, OpKind, Partition};
use crate::history::{
    Call, Effect, History, LeaseRequest, Mode, Operation, Outcome, Span,
    checker::queue::{overdue_at, shared_positions},
};

/// Splits a history into its partitions, ordered by their smallest key.
pub(super) fn partitions(history: &History, options: &Options) -> Vec<Partition> {
    let key_indices = index_keys(history);
    let (partition_of, count) = components(history, &key_indices);
    let mut builders: Vec<PartitionBuilder<'_>> =
        (0..count).map(|_| PartitionBuilder::new(options)).collect();

    // Give each key an index within its partition.
    let mut local_index = vec![0; key_indices.len()];
    for (key, &key_index) in &key_indices {
        let partition = &mut builders[partition_of[key_index]].partition;
        local_index[key_index] = to_u32(partition.keys.len());
        partition.keys.push(Arc::clone(key));
        partition.tokens.push(Vec::new());
        partition.owners.push(BTreeMap::new());
    }

    let shared_positions = shared_positions(history);
    let quarantined = history.in_quarantine();
    let without_response = leases_without_response(history);

    // Convert the operations, and put each of their events at its index in the history.
    let mut events: Vec<Option<RoutedEvent>> = vec![None; history.events()];
    let mut overdue_events = Vec::new();
    for op in history.operations() {
        let Some(kind) = kind_of(op, options, quarantined) else {
            continue;
        };
        if matches!(kind, OpKind::MayRelease)
            && op.call.lease().is_some_and(|lease| without_response.contains(lease))
        {
            continue;
        }

        let keys = op.call.keys().iter().map(|key| local_index[key_indices[key]]).collect();
        let partition = partition_of[key_indices[&op.call.keys()[0]]];
        let op_index = builders[partition].add(op, kind, keys, shared_positions[op.id.0]);

        let event = |kind, at_ns| Some(RoutedEvent { partition, op: op_index, kind, at_ns });
        events[op.invoked.index] = event(EventKind::Invoked, op.invoked.at_ns);
        if let Some(stamp) = op.enqueued {
            events[stamp.index] = event(EventKind::Enqueued, stamp.at_ns);
        }
        if let Some(stamp) = op.closed() {
            events[stamp.index] = event(EventKind::Closed, stamp.at_ns);
        }
        if let Some(at_ns) = overdue_at(op, options.slack) {
            overdue_events.push(event(EventKind::Overdue, at_ns));
        }
    }

    if !overdue_events.is_empty() {
        // The sort is stable, so these come after all other events of the same instant.
        events.extend(overdue_events);
        events.sort_by_key(|event| event.map(|event| event.at_ns));
    }

    for RoutedEvent { partition, op, kind, at_ns } in events.into_iter().flatten() {
        let at = i64::try_from(at_ns).unwrap_or(i64::MAX / 4);
        builders[partition].partition.events.push(Event { at, op, kind });
    }
    builders.into_iter().map(PartitionBuilder::finish).collect()
}

/// An event, with the index of the partition that it belongs to.
#[derive(Clone, Copy)]
struct RoutedEvent {
    partition: usize,
    op: u32,
    kind: EventKind,
    at_ns: u64,
}

fn to_u32(index: usize) -> u32 {
    u32::try_from(index).unwrap_or(u32::MAX)
}

/// Numbers the keys of a history in sorted order.
fn index_keys(history: &History) -> BTreeMap<Arc<str>, usize> {
    let mut key_indices = BTreeMap::new();
    for key in history.operations().iter().flat_map(|op| op.call.keys()) {
        if !key_indices.contains_key(key) {
            key_indices.insert(Arc::clone(key), 0);
        }
    }

    for (index, slot) in key_indices.values_mut().enumerate() {
        *slot = index;
    }
    key_indices
}

/// Groups the keys that multi-key requests connect, using union-find. Returns the partition of each
/// key, and the number of partitions.
fn components(history: &History, key_indices: &BTreeMap<Arc<str>, usize>) -> (Vec<usize>, usize) {
    let mut parents: Vec<usize> = (0..key_indices.len()).collect();
    for op in history.operations() {
        let keys = op.call.keys();
        for key in &keys[1..] {
            let first = find_root(&mut parents, key_indices[&keys[0]]);
            let other = find_root(&mut parents, key_indices[key]);
            parents[first.max(other)] = first.min(other);
        }
    }

    // A root is the smallest key of its group, so it is numbered before the others.
    let mut count = 0;
    let mut partition_of = vec![0; parents.len()];
    for key in 0..parents.len() {
        let root = find_root(&mut parents, key);
        if root == key {
            partition_of[key] = count;
            count += 1;
        } else {
            partition_of[key] = partition_of[root];
        }
    }

    (partition_of, count)
}

/// Returns the root of a key's group, and halves the path to it.
fn find_root(parents: &mut [usize], mut key: usize) -> usize {
    while parents[key] != key {
        parents[key] = parents[parents[key]];
        key = parents[key];
    }
    key
}

/// Returns the leases whose only calls are one single-key acquire and any releases, none of which
/// ever closes.
///
/// Such an acquire may be granted and abandoned at any time anyway, so the search can omit the
/// releases.
fn leases_without_response(history: &History) -> BTreeSet<&Arc<str>> {
    let mut acquired = BTreeSet::new();
    let mut excluded = BTreeSet::new();

    for op in history.operations() {
        let Some(lease) = op.call.lease() else { continue };
        let open = op.closed().is_none();
        let qualifies = match &op.call {
            Call::Release { .. } => open,
            call => {
                call.request().is_some() && open && call.keys().len() == 1 && acquired.insert(lease)
            }
        };
        if !qualifies {
            excluded.insert(lease);
        }
    }

    acquired.retain(|lease| !excluded.contains(lease));
    acquired
}

/// Classifies an operation by its outcome. Returns `None` if it neither changes nor observes any
/// state.
fn kind_of(op: &Operation, options: &Options, quarantined: bool) -> Option<OpKind> {
    let span = |ttl_ns| options.slack.span(ttl_ns);
    let unknown = || match &op.call {
        Call::TryAcquire(_) | Call::Acquire { .. } => Some(OpKind::MayAcquire),
        Call::Extend { ttl_ns, .. } => Some(OpKind::MayExtend { lifetime: span(*ttl_ns) }),
        Call::Downgrade { .. } => Some(OpKind::MayDowngrade),
        Call::Release { .. } => Some(OpKind::MayRelease),
        Call::Revoke { .. } => Some(OpKind::MayRevoke),
        Call::RevokeLease { token, .. } => Some(OpKind::MayRevokeLease { token: *token }),
        Call::Inspect { .. } => None,
    };

    match op.outcome() {
        None | Some(Outcome::Error { effect: Effect::Unknown, .. }) => unknown(),
        Some(Outcome::Error { effect: Effect::None, .. }) => {
            op.call.waits().then_some(OpKind::FailedWait)
        }
        Some(Outcome::Granted { token, .. }) => Some(OpKind::Granted { token: *token }),
        Some(Outcome::Held { reason }) => Some(OpKind::Held { reason: *reason }),
        Some(Outcome::TimedOut | Outcome::Quarantined) => {
            let was_already_due = match op.call {
                Call::Acquire { deadline_ns, .. } => deadline_ns <= op.invoked.at_ns,
                _ => false,
            };
            Some(OpKind::TimedOut { needs_contention: !was_already_due && !quarantined })
        }
        Some(Outcome::Extended) => match &op.call {
            Call::Extend { ttl_ns, .. } => Some(OpKind::Extended { lifetime: span(*ttl_ns) }),
            _ => None,
        },
        Some(Outcome::Downgraded) => Some(OpKind::Downgraded),
        Some(Outcome::Lost) => Some(OpKind::Lost),
        Some(Outcome::Released) => Some(OpKind::Released),
        Some(Outcome::NotHeld) => Some(OpKind::NotHeld),
        Some(Outcome::State { leases, waiters }) => {
            Some(OpKind::State { leases: leases.clone(), waiters: *waiters })
        }
        Some(&Outcome::Revoked { leases }) => Some(match op.call {
            Call::RevokeLease { token, .. } => OpKind::RevokedLease { token, leases },
            _ => OpKind::Revoked { leases },
        }),
    }
}

/// Everything that the search can observe about an operation with an unknown outcome. Operations
/// for which this is equal are interchangeable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct EquivalenceClass {
    /// [`NO_LEASE`] for an acquire whose lease no other operation refers to.
    lease: u32,
    keys: SmallVec<u32, 2>,
    intent: Intent,
    waits: bool,
    shares_position: bool,
    needs_tombstone: bool,
    /// Index of the event that settles it, or `usize::MAX`.
    closed: usize,
}

/// What an operation with an unknown outcome was meant to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Intent {
    Lease(Option<LeaseTerms>),
    Extension(Span),
    Downgrade,
    Release,
    Revocation,
}

impl Intent {
    /// Returns `None` if the operation's outcome is known.
    fn of(op: &Op) -> Option<Self> {
        match op.kind {
            OpKind::MayAcquire => Some(Self::Lease(op.terms)),
            OpKind::MayExtend { lifetime } => Some(Self::Extension(lifetime)),
            OpKind::MayDowngrade => Some(Self::Downgrade),
            OpKind::MayRelease => Some(Self::Release),
            OpKind::MayRevoke => Some(Self::Revocation),
            _ => None,
        }
    }
}

/// Builds a partition, one operation at a time.
struct PartitionBuilder<'a> {
    partition: Partition,
    options: &'a Options,
    lease_indices: BTreeMap<Arc<str>, u32>,
    /// For each lease, the number of operations that refer to it.
    reference_counts: Vec<u32>,
    /// For each lease, the indices of its acquires.
    acquires: Vec<SmallVec<u32, 1>>,
    /// For each operation, the index of the event that closes it, or `usize::MAX`.
    closed: Vec<usize>,
}

impl<'a> PartitionBuilder<'a> {
    fn new(options: &'a Options) -> Self {
        Self {
            partition: Partition::default(),
            options,
            lease_indices: BTreeMap::new(),
            reference_counts: Vec::new(),
            acquires: Vec::new(),
            closed: Vec::new(),
        }
    }

    /// Adds an operation, and returns its index.
    fn add(
        &mut self,
        op: &Operation,
        kind: OpKind,
        mut keys: SmallVec<u32, 2>,
        shares_position: bool,
    ) -> u32 {
        keys.sort_unstable();
        let index = to_u32(self.partition.ops.len());
        let lease = op.call.lease().map_or(NO_LEASE, |lease| self.intern_lease(lease));
        let closed = op.closed().map_or(usize::MAX, |stamp| stamp.index);
        self.closed.push(closed);

        let terms = op.call.request().map(|request| self.terms(op, request));
        if let Some(count) = self.reference_counts.get_mut(lease as usize) {
            *count += 1;
            if terms.is_some() {
                self.acquires[lease as usize].push(index);
            }
        }
        self.record_tokens(&kind, lease, &keys);

        self.partition.ops.push(Op {
            id: op.id,
            kind,
            lease,
            keys,
            terms,
            waits: op.call.waits(),
            shares_position,
            queued: op.enqueued.is_some(),
            may_requeue: false,
            is_undisturbed: false,
            needs_tombstone: false,
            class: u32::MAX,
            is_referenced: false,
            is_anonymous: false,
            is_uncounted_reader: false,
            invoked: op.invoked.index,
        });
        index
    }

    /// Returns the index of a lease, assigning a new one on first use.
    fn intern_lease(&mut self, lease: &Arc<str>) -> u32 {
        if let Some(&index) = self.lease_indices.get(lease) {
            return index;
        }

        let index = to_u32(self.lease_indices.len());
        self.lease_indices.insert(Arc::clone(lease), index);
        self.partition.leases.push(Arc::clone(lease));
        self.reference_counts.push(0);
        self.acquires.push(SmallVec::new());
        index
    }

    fn terms(&self, op: &Operation, request: &LeaseRequest) -> LeaseTerms {
        let ttl_ns = match op.outcome() {
            Some(Outcome::Granted { ttl_ns, .. }) => *ttl_ns,
            _ => request.ttl_ns,
        };

        let slack = self.options.slack;
        LeaseTerms {
            mode: request.mode,
            permits: request.permits,
            lifetime: slack.span(ttl_ns),
            min_hold: (request.min_hold_ns > 0).then(|| slack.span(request.min_hold_ns)),
            offer: slack.offer(ttl_ns),
        }
    }

    /// Records the tokens that appear in a response.
    fn record_tokens(&mut self, kind: &OpKind, lease: u32, keys: &[u32]) {
        match kind {
            OpKind::Granted { token } => {
                for &key in keys {
                    self.partition.tokens[key as usize].push(*token);
                    self.partition.owners[key as usize].entry(*token).or_insert(lease);
                }
            }
            OpKind::State { leases, .. } => {
                self.partition.tokens[keys[0] as usize]
                    .extend(leases.iter().map(|view| view.token));
            }
            OpKind::RevokedLease { token, leases: 1.. } => {
                self.partition.tokens[keys[0] as usize].push(*token);
            }
            _ => {}
        }
    }

    /// Fills in the properties that depend on other operations, and returns the partition.
    fn finish(mut self) -> Partition {
        for tokens in &mut self.partition.tokens {
            tokens.sort_unstable();
            tokens.dedup();
        }

        let counted = counted_keys(&self.partition);
        let mut classes: BTreeMap<EquivalenceClass, u32> = BTreeMap::new();
        for (index, op) in self.partition.ops.iter_mut().enumerate() {
            let Some(acquires) = self.acquires.get(op.lease as usize) else {
                continue;
            };
            op.needs_tombstone = acquires
                .iter()
                .any(|&other| other != to_u32(index) && self.closed[other as usize] > op.invoked);

            let is_counted = op.keys.iter().any(|key| counted.contains(key));
            op.is_uncounted_reader =
                !is_counted && op.terms.is_some_and(|terms| terms.mode != Mode::Exclusive);

            // The rest only applies to operations with an unknown outcome.
            let Some(intent) = Intent::of(op) else { continue };
            op.is_referenced = self.reference_counts[op.lease as usize] > 1;
            let is_acquire = matches!(op.kind, OpKind::MayAcquire);
            let class = EquivalenceClass {
                lease: if is_acquire && !op.is_referenced { NO_LEASE } else { op.lease },
                keys: op.keys.clone(),
                intent,
                waits: op.waits,
                shares_position: op.shares_position,
                needs_tombstone: op.needs_tombstone,
                closed: self.closed[index],
            };
            let next_class = to_u32(classes.len());
            op.class = *classes.entry(class).or_insert(next_class);

            let may_leave_hold = op.terms.is_some_and(|terms| terms.may_leave_hold());
            op.is_anonymous = is_acquire && !op.is_referenced && !is_counted && !may_leave_hold;
        }

        self.mark_undisturbed_waiters();
        self.partition.max_concurrency = max_concurrency(&self.partition);
        self.partition
    }

    fn mark_undisturbed_waiters(&mut self) {
        let mut open = 0_usize;
        // The invocation of the open operation, as long as no other one has overlapped it.
        let mut lone: Option<Event> = None;

        for event in &self.partition.events {
            match event.kind {
                EventKind::Invoked => {
                    lone = (open == 0).then_some(*event);
                    open += 1;
                }
                EventKind::Closed => {
                    open -= 1;
                    let op = &mut self.partition.ops[event.op as usize];
                    if let Some(invoked) = lone.take().filter(|_| op.waits)
                        && let (OpKind::Granted { .. }, Some(terms)) = (&op.kind, op.terms)
                    {
                        // A renewal would separate the expiry from the end of a minimum hold.
                        op.is_undisturbed = terms.min_hold.is_none()
                            && self.acquires[op.lease as usize].len() == 1
                            && event.at - invoked.at < terms.offer.unwrap_or(terms.lifetime).lo;
                    }
                }
                EventKind::Enqueued | EventKind::Overdue => {}
            }
        }
    }
}

/// Returns the keys on which the number of leases is observable, through a permit limit, the
/// result of a `revoke`, or a `revoke_lease` that may end one of several unseen leases.
fn counted_keys(partition: &Partition) -> BTreeSet<u32> {
    let is_counted = |op: &&Op| {
        let limited = |terms: LeaseTerms| matches!(terms.mode, Mode::Shared { limit: Some(_) });
        match op.kind {
            OpKind::Revoked { .. } => true,
            OpKind::MayRevokeLease { token } => !partition.shows_token(op.keys[0], token),
            _ => op.terms.is_some_and(limited),
        }
    };
    partition.ops.iter().filter(is_counted).flat_map(|op| op.keys.iter().copied()).collect()
}

/// Returns the number of slots that the search needs.
fn max_concurrency(partition: &Partition) -> usize {
    let mut open = 0_usize;
    let mut max_open = 0;

    for event in &partition.events {
        let needs_slot = !partition.ops[event.op as usize].is_optional();
        match event.kind {
            EventKind::Invoked if needs_slot => open += 1,
            EventKind::Closed if needs_slot => open -= 1,
            _ => {}
        }
        max_open = max_open.max(open);
    }

    max_open
}

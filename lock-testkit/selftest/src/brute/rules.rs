//! What can happen in a history, one step at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::lease_model::{LockModel, LockState, QueueView, StepEffect};
use leasehold_testkit::{
    __internal::{in_quarantine, overdue_at, shared_positions},
    history::{Call, History, LeaseRequest, Operation, Options, Outcome},
};

/// What happens at an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum What {
    Invoked,
    Enqueued,
    /// A waiter may have lost its place in the queue.
    Overdue,
    Closed,
}

/// A node of the search: a possible state, and what each operation has done.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Node {
    pub(crate) state: LockState,
    pub(crate) now: i64,
    pub(crate) open: Vec<bool>,
    enqueued: Vec<bool>,
    /// For each operation, whether it took effect, or its outcome fitted a state.
    pub(crate) done: Vec<bool>,
    /// For each operation, whether it did what no answer shows: took effect, was granted, or gave
    /// up.
    used: Vec<bool>,
    /// For each operation, whether it is a waiting acquire that had a grant which its answer does
    /// not show.
    ghosts: Vec<bool>,
    /// Leases from *unseen* grants, which no answer shows, by key and name, with the operation that
    /// got them.
    by: BTreeMap<(Arc<str>, Arc<str>), usize>,
    /// Those leases of `by` that were granted without the minimum hold that was asked for. That is
    /// possible only if no caller ever receives them.
    lacks_hold: BTreeSet<(Arc<str>, Arc<str>)>,
    /// The leases, by name and token, that were granted as offers.
    offers: BTreeSet<(Arc<str>, Option<u64>)>,
}

impl Node {
    pub(crate) fn first(count: usize) -> Self {
        Self {
            state: LockState::default(),
            now: 0,
            open: vec![false; count],
            enqueued: vec![false; count],
            done: vec![false; count],
            used: vec![false; count],
            ghosts: vec![false; count],
            by: BTreeMap::new(),
            lacks_hold: BTreeSet::new(),
            offers: BTreeSet::new(),
        }
    }

    /// Notes an unseen grant of these keys to an operation, in place of any earlier one.
    fn note_unseen_grant(&mut self, request: &LeaseRequest, number: usize) {
        for key in &request.keys {
            let name = (Arc::clone(key), Arc::clone(&request.lease));
            self.lacks_hold.remove(&name);
            self.by.insert(name, number);
        }
    }

    /// Every state that is possible at this instant.
    pub(crate) fn at(&self, now: i64) -> impl Iterator<Item = Self> {
        self.state.at(now).into_iter().map(move |state| {
            // A lease that has expired belongs to no operation, even if a retry gets it back.
            let mut next = Self { state, now, ..self.clone() };
            next.by.retain(|(key, lease), _| next.state.held(key, lease).is_some());
            next
        })
    }
}

/// What can happen in a history, one step at a time.
#[derive(Debug)]
pub(crate) struct Rules<'a> {
    pub(crate) history: &'a History,
    model: LockModel,
    pub(crate) events: Vec<(i64, usize, What)>,
    /// Tokens that answers show.
    tokens: Vec<Option<u64>>,
    quarantined: bool,
    joined: Vec<bool>,
}

impl<'a> Rules<'a> {
    pub(crate) fn new(history: &'a History, options: &Options) -> Self {
        let mut events = Vec::new();
        let mut tokens = vec![None];
        for (number, op) in history.operations().iter().enumerate() {
            events.push((op.invoked, number, What::Invoked));
            events.extend(op.enqueued.map(|stamp| (stamp, number, What::Enqueued)));
            events.extend(op.closed().map(|stamp| (stamp, number, What::Closed)));
            tokens.extend(shown_tokens(op).into_iter().map(Some));
        }
        events.sort_by_key(|(stamp, _, _)| stamp.index);
        let time = |at_ns| i64::try_from(at_ns).unwrap_or(i64::MAX);
        let events = events.into_iter().map(|(stamp, op, what)| (time(stamp.at_ns), op, what));
        let mut events: Vec<_> = events.collect();
        for (number, op) in history.operations().iter().enumerate() {
            let overdue = overdue_at(op, options.slack);
            events.extend(overdue.map(|at_ns| (time(at_ns), number, What::Overdue)));
        }
        // The sort is stable: these events come after all others of the same instant.
        events.sort_by_key(|(at, _, _)| *at);
        tokens.sort_unstable();
        tokens.dedup();
        Self {
            history,
            model: LockModel { slack: options.slack, policy: options.policy },
            events,
            tokens,
            quarantined: in_quarantine(history),
            joined: shared_positions(history),
        }
    }

    /// The nodes after an event; none if it can't happen now.
    pub(crate) fn pass(&self, node: &Node, at: i64, number: usize, what: What) -> Vec<Node> {
        let op = &self.history.operations()[number];
        let mut next = Node { now: at, ..node.clone() };
        match what {
            What::Invoked => next.open[number] = true,
            What::Enqueued => next.enqueued[number] = true,
            What::Overdue => next.enqueued[number] = false,
            What::Closed => {
                if !op.is_unknown() && !op.is_void() && !node.done[number] {
                    return Vec::new();
                }
                next.open[number] = false;
                if op.is_void() {
                    // What it was granted may have run out by now.
                    let over = next.at(at).filter(|next| !holds_unseen(next, number));
                    return over
                        .map(|mut next| {
                            next.by.retain(|_, op| *op != number);
                            next
                        })
                        .collect();
                }
                let timed_out = op.outcome().is_some_and(Outcome::is_timed_out);
                if let Some(request) = op.call.request().filter(|_| timed_out) {
                    return after_timeout(&next, number, request);
                }
                next.by.retain(|_, op| *op != number);
            }
        }
        vec![next]
    }

    /// The nodes after each step that an open operation can take at this instant.
    pub(crate) fn steps_of(&self, node: &Node, number: usize) -> Vec<Node> {
        let op = &self.history.operations()[number];
        let queue = self.queue(node, number);
        let mut made = Vec::new();
        if self.may_requeue(number) {
            self.act_before_return(node, number, queue, &mut made);
        }
        match (op.outcome(), &op.call) {
            _ if op.is_void() => {}
            (Some(Outcome::TimedOut | Outcome::Quarantined), _) => {
                self.evidence(node, number, queue, &mut made);
                self.unseen(node, number, queue, &mut made);
            }
            _ if op.is_unknown() => match &op.call {
                Call::TryAcquire(_) | Call::Acquire { .. } => {
                    self.unseen(node, number, queue, &mut made);
                }
                Call::Inspect { .. } => {}
                call if !node.used[number] => {
                    let states = self.model.step(
                        &node.state,
                        node.now,
                        call,
                        StepEffect::Effect(self.known_token(call)),
                        queue,
                    );
                    let mut taken = node.clone();
                    taken.used[number] = true;
                    made.extend(states.into_iter().map(|state| Node { state, ..taken.clone() }));
                }
                _ => {}
            },
            (Some(Outcome::Granted { .. }), call)
                if call.request().is_some_and(|request| is_without_its_hold(node, request)) => {}
            (Some(outcome), call) if !node.done[number] => {
                let taken_up = taken_up(node, call, outcome);
                let call = taken_up.as_ref().unwrap_or(call);
                let states = self.model.step(
                    &node.state,
                    node.now,
                    call,
                    StepEffect::Outcome(outcome),
                    queue,
                );
                let mut taken = node.clone();
                taken.done[number] = true;
                if let (Outcome::Granted { .. }, Some(request)) = (outcome, call.request())
                    && node.state.held(&request.keys[0], &request.lease).is_none()
                {
                    let other = |(key, lease): &(Arc<str>, Arc<str>)| {
                        *lease != request.lease || !request.keys.contains(key)
                    };
                    taken.by.retain(|name, _| other(name));
                    taken.lacks_hold.retain(other);
                }
                made.extend(states.into_iter().map(|state| Node { state, ..taken.clone() }));
            }
            _ => {}
        }
        made
    }

    /// The token of a `revoke_lease`, if an answer shows it on that key.
    fn known_token(&self, call: &Call) -> Option<u64> {
        let Call::RevokeLease { key, token } = call else { return None };
        let mut on_key = self.history.operations().iter().filter(|op| op.call.keys().contains(key));
        on_key.any(|op| shown_tokens(op).contains(token)).then_some(*token)
    }

    /// Marks a timed-out acquire as done, if it can have been refused at this instant or something
    /// else explains the timeout.
    fn evidence(&self, node: &Node, number: usize, queue: QueueView, made: &mut Vec<Node>) {
        let op = &self.history.operations()[number];
        if node.done[number] {
            return;
        }
        let late = matches!(&op.call, Call::Acquire { deadline_ns, .. } if *deadline_ns <= op.invoked.at_ns);
        let took = StepEffect::Outcome(&Outcome::TimedOut);
        let refused = || !self.model.step(&node.state, node.now, &op.call, took, queue).is_empty();
        if late || self.quarantined || node.used[number] || node.ghosts[number] || refused() {
            let mut next = node.clone();
            next.done[number] = true;
            made.push(next);
        }
    }

    /// Whether an acquire waits on a server. It may then lose grants before it returns, and extend
    /// the lease that it returns.
    pub(crate) fn may_requeue(&self, number: usize) -> bool {
        self.history.operations()[number].call.waits() && !self.model.slack.is_exact()
    }

    /// Makes the nodes in which a waiting acquire gets a grant before the one in its answer, or
    /// refreshes its lease before it returns.
    fn act_before_return(
        &self,
        node: &Node,
        number: usize,
        queue: QueueView,
        made: &mut Vec<Node>,
    ) {
        let op = &self.history.operations()[number];
        let Some(mut request) = op.call.request().cloned() else { return };
        let own = match op.outcome() {
            Some(Outcome::Granted { token, ttl_ns }) => {
                request.ttl_ns = *ttl_ns;
                Some(*token)
            }
            _ => None,
        };
        let granted = own.is_some() && node.done[number];
        if !granted && !node.used[number] {
            let mut ghost = node.clone();
            ghost.ghosts[number] = true;
            ghost.note_unseen_grant(&request, number);
            for token in self.tokens.iter().filter(|token| own.is_none() || **token != own) {
                made.extend(self.unseen_grant(node, &ghost, op, &request, *token, queue));
            }
            for token in &self.tokens {
                for state in self.model.offer(&node.state, node.now, &request, *token, queue) {
                    let mut offered = Node { state, ..ghost.clone() };
                    offered.offers.insert((Arc::clone(&request.lease), *token));
                    made.push(offered);
                }
            }
        }
        let looks = granted || holds_unseen(node, number) || op.is_unknown() && !node.used[number];
        if looks && node.state.renewable(&request.keys[0], &request.lease).is_some() {
            for token in self.tokens.iter().filter(|token| !granted || **token == own) {
                let call = Call::TryAcquire(request.clone());
                let took = StepEffect::Effect(*token);
                for state in self.model.step(&node.state, node.now, &call, took, queue) {
                    made.push(Node { state, ..node.clone() });
                }
            }
        }
    }

    /// The nodes after a grant that no answer shows. The lease may lack its minimum hold, which
    /// need not begin before somebody receives the grant.
    fn unseen_grant(
        &self,
        node: &Node,
        granted: &Node,
        op: &Operation,
        request: &LeaseRequest,
        token: Option<u64>,
        queue: QueueView,
    ) -> Vec<Node> {
        let made = |request: &LeaseRequest, granted: &Node| -> Vec<Node> {
            let states = self.model.grant(&node.state, node.now, request, token, queue);
            states.into_iter().map(|state| Node { state, ..granted.clone() }).collect()
        };
        let mut nodes = made(request, granted);
        if request.min_hold_ns > 0 && op.is_unknown() {
            let mut unheard = granted.clone();
            let name = |key: &Arc<str>| (Arc::clone(key), Arc::clone(&request.lease));
            unheard.lacks_hold.extend(request.keys.iter().map(name));
            nodes.extend(made(&LeaseRequest { min_hold_ns: 0, ..request.clone() }, &unheard));
        }
        nodes
    }

    /// Makes the nodes after a grant or refresh that no answer shows, and those in which the caller
    /// gives up.
    fn unseen(&self, node: &Node, number: usize, queue: QueueView, made: &mut Vec<Node>) {
        let op = &self.history.operations()[number];
        let Some(request) = op.call.request() else {
            return;
        };
        let mut taken = node.clone();
        taken.used[number] = true;
        if !node.used[number] && !self.may_requeue(number) {
            let mut granted = taken.clone();
            granted.note_unseen_grant(request, number);
            for token in &self.tokens {
                made.extend(self.unseen_grant(node, &granted, op, request, *token, queue));
                if op.is_unknown()
                    && node.state.renewable(&request.keys[0], &request.lease).is_some()
                {
                    let took = StepEffect::Effect(*token);
                    for state in self.model.step(&node.state, node.now, &op.call, took, queue) {
                        made.push(Node { state, ..taken.clone() });
                    }
                }
            }
        }
        let may_leave = !node.used[number] && (op.is_unknown() || node.done[number]);
        if may_leave || holds_unseen(node, number) {
            // A server can't tell whether anybody received what the id has.
            let unheard = || !self.model.slack.is_exact() || is_unseen(node, request);
            let leaves = op.call.waits() && unheard();
            let over = if leaves { LockModel::leave } else { LockModel::give_up };
            for state in over(&self.model, &node.state, node.now, request) {
                made.push(Node { state, ..taken.clone() });
            }
        }
    }

    fn queue(&self, node: &Node, number: usize) -> QueueView {
        let ops = self.history.operations();
        let me = &ops[number];
        let mut view = QueueView::default();
        let mut waiting = BTreeSet::new();
        for (other, op) in ops.iter().enumerate() {
            let shares = op.call.keys().iter().any(|key| me.call.keys().contains(key));
            if other == number || !node.open[other] || !op.call.waits() || !shares {
                continue;
            }
            let granted = matches!(op.outcome(), Some(Outcome::Granted { .. }));
            let dead = self.model.policy.tombstones
                && op.call.request().is_some_and(|request| node.state.is_dead(request));
            let over = dead
                || node.used[other]
                || holds_unseen(node, other)
                || granted && node.done[other];
            if !over {
                view.possible += 1;
            }
            if granted && node.enqueued[other] && !node.done[other] && !node.ghosts[other] {
                waiting.extend(op.call.lease().filter(|lease| !held(node, op, lease)));
                view.ahead |=
                    self.model.policy.fifo && !self.joined[number] && enqueued_before(op, me);
            }
        }
        // An id has one place in the queue, and none once it is granted.
        view.certain = waiting.len();
        view
    }
}

/// The tokens that the answer to `op` proves to have been granted.
fn shown_tokens(op: &Operation) -> Vec<u64> {
    match (&op.call, op.outcome()) {
        (_, Some(Outcome::Granted { token, .. }))
        | (Call::RevokeLease { token, .. }, Some(Outcome::Revoked { leases: 1.. })) => vec![*token],
        (_, Some(Outcome::State { leases, .. })) => leases.iter().map(|view| view.token).collect(),
        _ => Vec::new(),
    }
}

fn held(node: &Node, op: &Operation, lease: &Arc<str>) -> bool {
    op.call.keys().iter().any(|key| node.state.held(key, lease).is_some())
}

/// The call by which a waiter takes up its offer, if this outcome returns one. Unlike a wait, a try
/// always refreshes the lease.
fn taken_up(node: &Node, call: &Call, outcome: &Outcome) -> Option<Call> {
    let (request, Outcome::Granted { token, .. }) = (call.request()?, outcome) else { return None };
    let offered = node.offers.contains(&(Arc::clone(&request.lease), Some(*token)));
    offered.then(|| Call::TryAcquire(request.clone()))
}

fn enqueued_before(op: &Operation, me: &Operation) -> bool {
    op.enqueued.is_some_and(|stamp| stamp.index < me.invoked.index)
}

/// The nodes after the return of a timed-out acquire: it holds nothing any more, and its id is
/// dead.
fn after_timeout(node: &Node, number: usize, request: &LeaseRequest) -> Vec<Node> {
    let mut made = Vec::new();
    for mut next in node.at(node.now) {
        if !holds_unseen(&next, number) {
            let name = |key: &Arc<str>| (Arc::clone(key), Arc::clone(&request.lease));
            next.state.dead.extend(request.keys.iter().map(name));
            next.by.retain(|_, op| *op != number);
            made.push(next);
        }
    }
    made
}

/// Whether the lease of a request was granted without its minimum hold.
fn is_without_its_hold(node: &Node, request: &LeaseRequest) -> bool {
    let name = (Arc::clone(&request.keys[0]), Arc::clone(&request.lease));
    node.lacks_hold.contains(&name) && node.state.held(&name.0, &name.1).is_some()
}

/// Whether an id has a lease from an unseen grant.
fn is_unseen(node: &Node, request: &LeaseRequest) -> bool {
    request.keys.iter().any(|key| {
        let name = (Arc::clone(key), Arc::clone(&request.lease));
        node.by.contains_key(&name) && node.state.held(key, &request.lease).is_some()
    })
}

/// Whether a lease that came from an unseen grant to this operation is still usable.
fn holds_unseen(node: &Node, number: usize) -> bool {
    node.by.iter().any(|((key, lease), by)| *by == number && node.state.held(key, lease).is_some())
}

//! The depth-first search over one partition.
//!
//! It uses an explicit stack, so that it can pause when its budget runs out and resume later.

mod candidates;

use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use super::cache::Cache;
use super::event_list::{Event, EventList};
use super::op_set::OpSet;
use super::{Recorded, Refuted};
use crate::history::{Model, Window};

/// The number of additional configurations that may be explored to improve the explanation of a
/// violation.
const EXPLANATION_BUDGET: u64 = 10_000;

/// The result of running a search for one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Linearizable,
    Refuted,
    Unfinished,
}

/// A node on the search stack: a state, and what is left to try from it.
#[derive(Debug)]
struct Frame<S> {
    state: S,
    /// The length of the trail on entry, to which backtracking truncates it.
    trail_len: usize,
    /// The earliest time at which the next operation can take effect, which is the latest
    /// invocation among those linearized.
    from_ns: u64,
    /// Where this frame's candidates begin in [`Search::candidates`].
    candidates_start: usize,
    /// The untried states that the current candidate can lead to.
    alternatives: Vec<S>,
    candidate: usize,
    /// The pending operation that closes first. Nothing invoked after that can precede it. If the
    /// frame was pruned, this is the operation whose response is unreachable instead.
    first_closed: Option<usize>,
}

/// An edge of the search: an operation to linearize, and the state that it leads to.
struct Move<S> {
    op: usize,
    state: S,
    /// The earliest time at which the operation after it can take effect.
    from_ns: u64,
}

/// The state of the search over one partition.
#[derive(Debug)]
pub(super) struct Search<'a, M: Model> {
    model: &'a M,
    history: &'a [Recorded<M::Op, M::Ret>],
    /// The partition's operations, as indices into the history. All other fields identify an
    /// operation by its position in this list.
    ops: Vec<usize>,
    pending: EventList,
    pure: Vec<bool>,
    /// The number of operations with a known outcome that are not yet linearized.
    remaining: usize,
    linearized: OpSet,
    /// The linearized operations, in order.
    trail: Vec<usize>,
    frames: Vec<Frame<M::State>>,
    /// The untried candidates of all frames. The last one is tried next.
    candidates: Vec<usize>,
    /// Empty vectors from popped frames, kept to avoid allocations.
    spare_buffers: Vec<Vec<M::State>>,
    /// A scratch buffer for the lookahead: the operations that may precede a later response.
    between: Vec<&'a M::Op>,
    /// An operation whose response the lookahead ignores.
    lookahead_exempt: Option<usize>,
    cache: Cache<M::State>,
    explored: u64,
    /// The longest valid order found so far.
    longest: Vec<usize>,
    /// The operation at which that order ended, and the state there.
    stuck: Option<(usize, M::State)>,
}

impl<'a, M: Model> Search<'a, M> {
    pub(super) fn new(
        model: &'a M,
        history: &'a [Recorded<M::Op, M::Ret>],
        ops: Vec<usize>,
    ) -> Self {
        let mut events = Vec::with_capacity(2 * ops.len());
        for (op, index) in ops.iter().enumerate() {
            let recorded = &history[*index];
            events.push((recorded.invoked.index, Event::Invoked(op)));
            events.extend(recorded.closed.map(|at| (at.index, Event::Closed(op))));
        }
        events.sort_by_key(|(index, _)| *index);
        let events: Vec<Event> = events.into_iter().map(|(_, event)| event).collect();

        let is_pure = |index: &usize| {
            let recorded = &history[*index];
            recorded.ret.as_ref().is_some_and(|ret| model.is_pure(&recorded.op, ret))
        };
        let remaining = ops.iter().filter(|index| history[**index].ret.is_some()).count();

        Self {
            model,
            history,
            pending: EventList::new(&events, ops.len()),
            pure: ops.iter().map(is_pure).collect(),
            remaining,
            linearized: OpSet::new(ops.len()),
            trail: Vec::with_capacity(ops.len()),
            frames: Vec::new(),
            candidates: Vec::new(),
            spare_buffers: Vec::new(),
            between: Vec::new(),
            lookahead_exempt: None,
            cache: Cache::new(),
            explored: 0,
            longest: Vec::new(),
            stuck: None,
            ops,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.ops.len()
    }

    pub(super) fn explored(&self) -> u64 {
        self.explored
    }

    /// Explains why the partition is not linearizable, after the search has failed.
    ///
    /// The lookahead may have stopped the search long before the impossible response. A second
    /// search then runs up to that response, so that the reported order ends there.
    pub(super) fn explain_failure(self, part: String) -> Refuted {
        let mut second = Self::new(self.model, self.history, self.ops.clone());
        second.lookahead_exempt = self.stuck.as_ref().map(|(op, _)| *op);
        second.run(EXPLANATION_BUDGET);

        let got_further = second.longest.len() > self.longest.len();
        if got_further { second.refutation(part) } else { self.refutation(part) }
    }

    fn refutation(&self, part: String) -> Refuted {
        let (op, state) = match &self.stuck {
            Some((op, state)) => (self.ops[*op], format!("{state:?}")),
            None => (self.ops.first().copied().unwrap_or(0), format!("{:?}", self.model.init())),
        };
        let explained = self.longest.iter().map(|op| self.ops[*op]).collect();
        Refuted { part, op, explained, state }
    }

    /// Searches until there is a verdict, or `budget` more configurations have been explored.
    pub(super) fn run(&mut self, budget: u64) -> Progress {
        let limit = self.explored.saturating_add(budget);
        if self.explored == 0 && self.enter(self.model.init(), 0) {
            return Progress::Linearizable;
        }

        while self.explored < limit {
            let Some(Move { op, state, from_ns }) = self.next_move() else {
                if !self.backtrack() {
                    return Progress::Refuted;
                }
                continue;
            };

            self.linearize(op);
            if self.enter(state, from_ns) {
                return Progress::Linearizable;
            }
        }

        Progress::Unfinished
    }

    /// Pushes a frame for a configuration. Returns `true` instead if the linearization is complete.
    fn enter(&mut self, state: M::State, from_ns: u64) -> bool {
        self.explored += 1;
        let trail_len = self.trail.len();
        let (from_ns, first_closed) = self.linearize_pure(&state, from_ns);
        if self.remaining == 0 {
            return true;
        }

        // A configuration that was visited before, or is pruned, gets no candidates.
        let candidates_start = self.candidates.len();
        let mut stuck = first_closed;
        if self.mark_visited(&state) {
            match self.find_unreachable(&state) {
                None => self.push_candidates(first_closed),
                unreachable => stuck = unreachable,
            }
        }

        self.frames.push(Frame {
            state,
            trail_len,
            from_ns,
            candidates_start,
            alternatives: self.spare_buffers.pop().unwrap_or_default(),
            candidate: usize::MAX,
            first_closed: stuck,
        });
        false
    }

    /// Returns to the previous configuration. Returns `false` if there is none.
    fn backtrack(&mut self) -> bool {
        let Some(frame) = self.frames.pop() else {
            return false;
        };
        self.spare_buffers.push(frame.alternatives);

        if self.trail.len() > self.longest.len() || self.stuck.is_none() {
            self.longest.clone_from(&self.trail);
            self.stuck = frame.first_closed.map(|op| (op, frame.state));
        }

        // Undo the frame's pure operations, and then the move that led to it.
        while self.trail.len() > frame.trail_len {
            self.undo_last();
        }
        if self.frames.is_empty() {
            return false;
        }
        self.undo_last();
        true
    }

    /// Returns the next untried move from the current configuration.
    fn next_move(&mut self) -> Option<Move<M::State>> {
        loop {
            let frame = self.frames.last_mut()?;
            if let Some(state) = frame.alternatives.pop() {
                let candidate = frame.candidate;
                let invoked = self.history[self.ops[candidate]].invoked.at_ns;
                return Some(Move { op: candidate, state, from_ns: frame.from_ns.max(invoked) });
            }

            if self.candidates.len() == frame.candidates_start {
                return None;
            }
            let op = self.candidates.pop()?;
            self.try_candidate(op);
        }
    }

    /// Linearizes pure operations for as long as any fits. Returns the earliest time at which the
    /// next operation can take effect, and the pending operation that closes first.
    fn linearize_pure(&mut self, state: &M::State, mut from_ns: u64) -> (u64, Option<usize>) {
        let mut next = Vec::new();
        loop {
            let closed = self.first_closed();
            let before = from_ns;

            let mut event = self.pending.first();
            while let Some((position, Event::Invoked(op))) = event {
                event = self.pending.after(position);
                if !self.pure[op] {
                    continue;
                }

                let recorded = &self.history[self.ops[op]];
                let window = self.window(op, from_ns, closed);
                self.model.step(state, &recorded.op, recorded.ret.as_ref(), window, &mut next);
                if let Some(after) = next.pop() {
                    assert!(next.is_empty() && after == *state, "{:?} is not pure", recorded.op);
                    next.clear();
                    from_ns = from_ns.max(recorded.invoked.at_ns);
                    self.linearize(op);
                }
            }

            // Nothing else can fit now, because state and window are the same as before.
            if from_ns == before && !closed.is_some_and(|op| self.linearized.contains(op)) {
                return (from_ns, closed);
            }
        }
    }

    /// Returns the time range in which `op` can take effect if it is linearized next.
    fn window(&self, op: usize, from_ns: u64, first_closed: Option<usize>) -> Window {
        let recorded = &self.history[self.ops[op]];
        let closed = |op: usize| self.history[self.ops[op]].closed.map_or(u64::MAX, |at| at.at_ns);
        let to_ns = first_closed.map_or(u64::MAX, closed).min(closed(op));
        Window { from_ns: from_ns.max(recorded.invoked.at_ns), to_ns }
    }

    /// Returns the pending operation that closes first.
    fn first_closed(&self) -> Option<usize> {
        let mut event = self.pending.first();
        while let Some((position, kind)) = event {
            if let Event::Closed(op) = kind {
                return Some(op);
            }
            event = self.pending.after(position);
        }
        None
    }

    fn linearize(&mut self, op: usize) {
        self.linearized.toggle(op);
        self.remaining -= usize::from(self.history[self.ops[op]].ret.is_some());
        self.trail.push(op);
        self.pending.remove(op);
    }

    fn undo_last(&mut self) {
        let Some(op) = self.trail.pop() else { return };
        self.pending.restore(op);
        self.remaining += usize::from(self.history[self.ops[op]].ret.is_some());
        self.linearized.toggle(op);
    }

    /// Adds the current configuration to the cache. Returns `true` if it is new.
    fn mark_visited(&mut self, state: &M::State) -> bool {
        let hash = FixedState::default().hash_one((self.linearized.hash(), state));
        self.cache.insert(hash, &self.linearized, state)
    }
}

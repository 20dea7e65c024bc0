//! The search over one part, in turns.

mod candidates;

use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use super::done::Done;
use super::order::{Event, Order};
use super::seen::Seen;
use super::{Recorded, Refuted};
use crate::model::{Model, Window};

/// How many more configurations may be visited to find where the longest explanation ends, once
/// there is a verdict.
const NEARER: u64 = 10_000;

/// How far a turn got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Linearizable,
    Refuted,
    Unfinished,
}

/// A node of the search: a state, and what is left to try from it.
#[derive(Debug)]
struct Frame<S> {
    state: S,
    /// How many operations were done on entering (on leaving, the trail is cut back to this
    /// length).
    trail: usize,
    /// The next operation can't take effect before this instant: the latest invocation of those
    /// done.
    from_ns: u64,
    /// Where its candidates begin in the common stack of candidates.
    candidates: usize,
    /// States after the current candidate that were not tried yet.
    alternatives: Vec<S>,
    candidate: usize,
    /// The operation that closes first among those to explain: nothing invoked after that may come
    /// before it. If there are no candidates because a later answer can't be reached: the operation
    /// with that answer.
    first_closed: Option<usize>,
}

/// The search over the operations of one part.
#[derive(Debug)]
pub(super) struct Search<'a, M: Model> {
    model: &'a M,
    history: &'a [Recorded<M::Op, M::Ret>],
    /// Indices into the history.
    ops: Vec<usize>,
    order: Order,
    pure: Vec<bool>,
    /// Operations with an outcome that have no place yet.
    owed: usize,
    done: Done,
    /// The operations done, in order.
    trail: Vec<usize>,
    frames: Vec<Frame<M::State>>,
    /// The candidates of all frames that were not tried yet; the last one is tried next.
    candidates: Vec<usize>,
    /// Emptied alternatives of frames that were left, to be used again.
    spare: Vec<Vec<M::State>>,
    /// Operations that may come before an answer that is checked ahead; empty when none is.
    between: Vec<&'a M::Op>,
    /// The one operation whose answer is not checked ahead.
    unforeseen: Option<usize>,
    seen: Seen<M::State>,
    explored: u64,
    /// The operations of the longest explanation so far, in order.
    longest: Vec<usize>,
    /// The operation at which that explanation ended, and the state there.
    stuck: Option<(usize, M::State)>,
}

impl<'a, M: Model> Search<'a, M> {
    pub(super) fn new(
        model: &'a M,
        history: &'a [Recorded<M::Op, M::Ret>],
        ops: Vec<usize>,
    ) -> Self {
        let mut events = Vec::with_capacity(2 * ops.len());
        for (number, index) in ops.iter().enumerate() {
            let recorded = &history[*index];
            events.push((recorded.invoked.index, Event::Invoked(number)));
            events.extend(recorded.closed.map(|at| (at.index, Event::Closed(number))));
        }
        events.sort_by_key(|(index, _)| *index);
        let events: Vec<Event> = events.into_iter().map(|(_, event)| event).collect();
        let is_pure = |index: &usize| {
            let recorded = &history[*index];
            recorded.ret.as_ref().is_some_and(|ret| model.is_pure(&recorded.op, ret))
        };
        let owed = ops.iter().filter(|index| history[**index].ret.is_some()).count();
        Self {
            model,
            history,
            order: Order::new(&events, ops.len()),
            pure: ops.iter().map(is_pure).collect(),
            owed,
            done: Done::none(ops.len()),
            trail: Vec::with_capacity(ops.len()),
            frames: Vec::new(),
            candidates: Vec::new(),
            spare: Vec::new(),
            between: Vec::new(),
            unforeseen: None,
            seen: Seen::new(),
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

    /// Why the part is not linearizable. Call this once the search has refuted it.
    ///
    /// The search may have ended early, because a later answer was out of reach. A second search
    /// then goes up to that answer, so that the explanation ends there.
    pub(super) fn refuted(self, part: String) -> Refuted {
        let mut nearer = Self::new(self.model, self.history, self.ops.clone());
        nearer.unforeseen = self.stuck.as_ref().map(|(op, _)| *op);
        nearer.run(NEARER);
        let further = nearer.longest.len() > self.longest.len();
        if further { nearer.refutation(part) } else { self.refutation(part) }
    }

    fn refutation(&self, part: String) -> Refuted {
        let (op, state) = match &self.stuck {
            Some((op, state)) => (self.ops[*op], format!("{state:?}")),
            None => (self.ops.first().copied().unwrap_or(0), format!("{:?}", self.model.init())),
        };
        let explained = self.longest.iter().map(|op| self.ops[*op]).collect();
        Refuted { part, op, explained, state }
    }

    /// Searches until there is an answer, or `budget` more configurations were visited.
    pub(super) fn run(&mut self, budget: u64) -> Progress {
        let until = self.explored.saturating_add(budget);
        if self.explored == 0 && self.enter(self.model.init(), 0) {
            return Progress::Linearizable;
        }
        while self.explored < until {
            let Some((candidate, state, from_ns)) = self.next_move() else {
                if !self.leave() {
                    return Progress::Refuted;
                }
                continue;
            };
            self.take(candidate);
            if self.enter(state, from_ns) {
                return Progress::Linearizable;
            }
        }
        Progress::Unfinished
    }

    /// Enters a configuration; true if everything is explained there.
    fn enter(&mut self, state: M::State, from_ns: u64) -> bool {
        self.explored += 1;
        let trail = self.trail.len();
        let (from_ns, first_closed) = self.take_pure(&state, from_ns);
        if self.owed == 0 {
            return true;
        }
        let candidates = self.candidates.len();
        let mut stuck = first_closed;
        if self.is_new(&state) {
            match self.out_of_reach(&state) {
                None => self.gather(first_closed),
                hopeless => stuck = hopeless,
            }
        }
        let alternatives = self.spare.pop().unwrap_or_default();
        let candidate = usize::MAX;
        self.frames.push(Frame {
            state,
            trail,
            from_ns,
            candidates,
            alternatives,
            candidate,
            first_closed: stuck,
        });
        false
    }

    /// Goes back to the configuration before; false if there is none.
    fn leave(&mut self) -> bool {
        let Some(frame) = self.frames.pop() else {
            return false;
        };
        self.spare.push(frame.alternatives);
        if self.trail.len() > self.longest.len() || self.stuck.is_none() {
            self.longest.clone_from(&self.trail);
            self.stuck = frame.first_closed.map(|op| (op, frame.state));
        }
        while self.trail.len() > frame.trail {
            self.untake();
        }
        if self.frames.is_empty() {
            return false;
        }
        self.untake();
        true
    }

    /// The next candidate of the current configuration, with the state after it.
    fn next_move(&mut self) -> Option<(usize, M::State, u64)> {
        loop {
            let frame = self.frames.last_mut()?;
            if let Some(state) = frame.alternatives.pop() {
                let candidate = frame.candidate;
                let invoked = self.history[self.ops[candidate]].invoked.at_ns;
                return Some((candidate, state, frame.from_ns.max(invoked)));
            }
            if self.candidates.len() == frame.candidates {
                return None;
            }
            let op = self.candidates.pop()?;
            self.try_candidate(op);
        }
    }

    /// Takes pure operations as long as one fits. Returns the first instant at which the next
    /// operation can take effect, and the operation that closes first.
    fn take_pure(&mut self, state: &M::State, mut from_ns: u64) -> (u64, Option<usize>) {
        let mut next = Vec::new();
        loop {
            let closed = self.first_closed();
            let before = from_ns;
            let mut event = self.order.first();
            while let Some((place, Event::Invoked(op))) = event {
                event = self.order.after(place);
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
                    self.take(op);
                }
            }
            // Nothing else can fit now, because state and window are the same as before.
            if from_ns == before && !closed.is_some_and(|op| self.done.has(op)) {
                return (from_ns, closed);
            }
        }
    }

    fn window(&self, op: usize, from_ns: u64, first_closed: Option<usize>) -> Window {
        let recorded = &self.history[self.ops[op]];
        let closed = |op: usize| self.history[self.ops[op]].closed.map_or(u64::MAX, |at| at.at_ns);
        let to_ns = first_closed.map_or(u64::MAX, closed).min(closed(op));
        Window { from_ns: from_ns.max(recorded.invoked.at_ns), to_ns }
    }

    /// The operation of the first closing among the events to explain.
    fn first_closed(&self) -> Option<usize> {
        let mut event = self.order.first();
        while let Some((place, what)) = event {
            if let Event::Closed(op) = what {
                return Some(op);
            }
            event = self.order.after(place);
        }
        None
    }

    fn take(&mut self, op: usize) {
        self.done.flip(op);
        self.owed -= usize::from(self.history[self.ops[op]].ret.is_some());
        self.trail.push(op);
        self.order.lift(op);
    }

    fn untake(&mut self) {
        let Some(op) = self.trail.pop() else { return };
        self.order.unlift(op);
        self.owed += usize::from(self.history[self.ops[op]].ret.is_some());
        self.done.flip(op);
    }

    /// Whether this pair of done operations and state was not visited before.
    fn is_new(&mut self, state: &M::State) -> bool {
        let hash = FixedState::default().hash_one((self.done.hash(), state));
        self.seen.insert(hash, &self.done, state)
    }
}

//! Chooses the operations to try next, using partial-order reduction and a bounded lookahead.

use super::Search;
use crate::history::{Model, linear::event_list::Event};

/// The maximum number of later responses that the lookahead tests.
const LOOKAHEAD_RESPONSES: usize = 8;
/// The maximum number of events that the lookahead scans.
const LOOKAHEAD_EVENTS: usize = 256;

impl<M: Model> Search<'_, M> {
    /// Pushes the operations to try next, with the earliest invocation on top.
    ///
    /// An operation is *dependent* if it closes first, or does not commute with a dependent one. In
    /// any valid order, the operation that closes first precedes all that are invoked after it
    /// closes. The first dependent operation therefore commutes with everything before it, and can
    /// be moved to the front. So only dependent operations need to be tried.
    pub(super) fn push_candidates(&mut self, first_closed: Option<usize>) {
        let start = self.candidates.len();
        let mut event = self.pending.first();
        while let Some((position, Event::Invoked(op))) = event {
            self.candidates.push(op);
            event = self.pending.after(position);
        }

        if let Some(first_closed) = first_closed {
            self.retain_dependent(start, first_closed);
        }

        // Pure operations that fit have already been linearized, so drop the others.
        let candidates = &mut self.candidates;
        let mut kept = start;
        for index in start..candidates.len() {
            if !self.pure[candidates[index]] {
                candidates[kept] = candidates[index];
                kept += 1;
            }
        }
        candidates.truncate(kept);

        candidates[start..].reverse();
    }

    /// Looks for an upcoming pure operation whose response is unreachable from `state`. This rules
    /// out the current order long before the search would get to that operation.
    pub(super) fn find_unreachable(&mut self, state: &M::State) -> Option<usize> {
        let mut responses_left = LOOKAHEAD_RESPONSES;
        let mut event = self.pending.first();
        let mut found = None;

        for _ in 0..LOOKAHEAD_EVENTS {
            let Some((position, kind)) = event.filter(|_| responses_left > 0 && found.is_none())
            else {
                break;
            };
            match kind {
                Event::Invoked(op) if !self.pure[op] => {
                    self.between.push(&self.history[self.ops[op]].op);
                }
                Event::Closed(op) if self.pure[op] && self.lookahead_exempt != Some(op) => {
                    responses_left -= 1;
                    let recorded = &self.history[self.ops[op]];
                    let is_reachable =
                        |ret| self.model.leads_to(state, &self.between, &recorded.op, ret);
                    found = (!recorded.ret.as_ref().is_none_or(is_reachable)).then_some(op);
                }
                _ => {}
            }
            event = self.pending.after(position);
        }

        self.between.clear();
        found
    }

    /// Keeps only the [dependent](Self::push_candidates) candidates from `start` on. `first` is the
    /// operation that closes first.
    fn retain_dependent(&mut self, start: usize, first: usize) {
        let position = self.candidates[start..].iter().position(|op| *op == first).unwrap_or(0);
        self.candidates.swap(start, start + position);

        // Compute the transitive closure in place: `start..kept` is the set so far.
        let mut next = start;
        let mut kept = start + 1;
        while next < kept {
            let first_unchosen = kept;
            for index in first_unchosen..self.candidates.len() {
                if self.conflicts(self.candidates[next], self.candidates[index]) {
                    self.candidates.swap(kept, index);
                    kept += 1;
                }
            }
            next += 1;
        }

        self.candidates.truncate(kept);
        self.candidates[start..].sort_unstable();
    }

    /// Whether it matters which of two operations comes first.
    fn conflicts(&self, one: usize, other: usize) -> bool {
        let [one, other] = [one, other].map(|op| &self.history[self.ops[op]].op);
        !self.model.commute(one, other)
    }

    /// Fills the current frame's alternatives with the states that `op` can lead to.
    pub(super) fn try_candidate(&mut self, op: usize) {
        if self.has_earlier_equivalent(op) {
            return;
        }
        let Some(mut frame) = self.frames.pop() else {
            return;
        };

        let recorded = &self.history[self.ops[op]];
        let window = self.window(op, frame.from_ns, frame.first_closed);
        let next = &mut frame.alternatives;
        self.model.step(&frame.state, &recorded.op, recorded.ret.as_ref(), window, next);

        // An operation with an unknown outcome may have no effect. That case only needs a step of
        // its own when the operation is the next to close.
        if recorded.ret.is_none() {
            next.retain(|state| *state != frame.state);
            if frame.first_closed == Some(op) {
                next.push(frame.state.clone());
            }
        }

        frame.candidate = op;
        self.frames.push(frame);
    }

    /// Whether an earlier pending operation with an unknown outcome is interchangeable with `op`.
    fn has_earlier_equivalent(&self, op: usize) -> bool {
        let recorded = &self.history[self.ops[op]];
        if recorded.ret.is_some() || recorded.closed.is_some() {
            return false;
        }

        let mut event = self.pending.first();
        while let Some((position, Event::Invoked(other))) = event {
            if other == op {
                return false;
            }

            let earlier = &self.history[self.ops[other]];
            let never_closes = earlier.ret.is_none() && earlier.closed.is_none();
            if never_closes && self.model.same_effect(&earlier.op, &recorded.op) {
                return true;
            }
            event = self.pending.after(position);
        }

        false
    }
}

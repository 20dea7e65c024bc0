//! Sequential specifications, which define what an object does one operation at a time.

use std::fmt::Debug;
use std::hash::Hash;

/// The inclusive time range in which an operation takes effect, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Window {
    /// The first instant.
    pub from_ns: u64,
    /// The last instant; `u64::MAX` if the operation never returned.
    pub to_ns: u64,
}

/// The sequential specification of an object, for the [`linear`](crate::history::linear) checker.
///
/// A model may be nondeterministic: [`step`](Self::step) can produce several next states, or none
/// if the outcome is impossible. The provided methods only speed up the search, and their defaults
/// are always correct. See [`linear::check`](crate::history::linear::check) for an example.
pub trait Model {
    /// The state of the object.
    type State: Clone + Eq + Hash + Debug;
    /// An operation with its arguments.
    type Op: Clone + Debug;
    /// The return value of an operation.
    type Ret: Clone + Debug;
    /// Identifies an independent partition, such as a key of a map. Use `()` if there is only one.
    type Part: Ord + Clone + Debug;

    /// Returns the initial state.
    fn init(&self) -> Self::State;

    /// Pushes onto `next` every state that can result if `op` takes effect in `state`, at some time
    /// in `window`, and returns `ret`.
    ///
    /// If `ret` is `None`, the operation takes effect but its return value is unknown.
    fn step(
        &self,
        state: &Self::State,
        op: &Self::Op,
        ret: Option<&Self::Ret>,
        window: Window,
        next: &mut Vec<Self::State>,
    );

    /// Returns `true` if `op` changes **no** state in which it can return `ret`.
    ///
    /// This must not depend on a particular state: writing 3 to a register that happens to hold 3
    /// is *not* pure. An incorrect `true` causes false alarms, and the checker panics if it sees a
    /// pure step change the state.
    ///
    /// Return `false` if `step` uses its window. The checker linearizes a pure operation as early
    /// as it fits, and the operations after it cannot take effect at an earlier time.
    fn is_pure(&self, op: &Self::Op, ret: &Self::Ret) -> bool {
        let _ = (op, ret);
        false
    }

    /// Returns `true` if two operations with unknown outcomes have the same effect in every state,
    /// which makes them interchangeable.
    fn same_effect(&self, one: &Self::Op, other: &Self::Op) -> bool {
        let _ = (one, other);
        false
    }

    /// Returns `true` if the order of two operations never matters.
    ///
    /// From every state and at any time, both orders must allow the same return values and lead to
    /// the same states.
    ///
    /// This shortens the search where [`Model::part`] cannot, because some operations span several
    /// partitions. An incorrect `true` can hide violations and cause false alarms. Return `false`
    /// if `step` uses its window.
    fn commute(&self, one: &Self::Op, other: &Self::Op) -> bool {
        let _ = (one, other);
        false
    }

    /// Returns `true` if `op` might return `ret` after any subset of `between` has been applied to
    /// `state`, in any order.
    ///
    /// The checker uses this to prune states that cannot explain a later response. An incorrect
    /// `false` causes false alarms.
    fn leads_to(
        &self,
        state: &Self::State,
        between: &[&Self::Op],
        op: &Self::Op,
        ret: &Self::Ret,
    ) -> bool {
        let _ = (state, between, op, ret);
        true
    }

    /// Returns the partition that `op` belongs to. Operations in different partitions must not
    /// affect each other.
    fn part(&self, op: &Self::Op) -> Self::Part;
}

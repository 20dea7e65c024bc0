//! A general linearizability checker, for any object that has a [`Model`].
//!
//! # Algorithm
//!
//! This is Wing and Gong's depth-first search over the orders that real time allows, with Lowe's
//! cache of visited configurations. A configuration is a state and the set of operations linearized
//! so far. Six reductions shorten the search without changing any verdict:
//!
//! - A pure operation ([`Model::is_pure`]) is linearized as soon as it fits.
//! - Among equivalent operations with an unknown outcome ([`Model::same_effect`]), the earliest is
//!   used first.
//! - An operation with an unknown outcome is not tried in a state that it would not change.
//! - The only candidates for the next step are the operation that returns first, and those that do
//!   not commute ([`Model::commute`]) with another candidate.
//! - A state that cannot lead to a later response ([`Model::leads_to`]) is pruned.
//! - The search ends once every operation with a known outcome is linearized, since the others may
//!   have had no effect.
//!
//! Independent partitions ([`Model::part`]) are searched round-robin with growing budgets, so that
//! a hard partition cannot hide an obvious violation in another. The first violation ends the
//! check.

mod cache;
mod event_list;
mod op_set;
mod search;

use std::collections::BTreeMap;

use self::search::{Progress, Search};
use super::{LimitReached, Limits};
use crate::history::Model;

/// A recorded operation on the object under test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recorded<Op, Ret> {
    /// The operation and its arguments.
    pub op: Op,
    /// The return value, or `None` if the outcome is unknown and the call may have had no effect.
    pub ret: Option<Ret>,
    /// When it was called.
    pub invoked: Moment,
    /// When it returned. For an unknown outcome, this is when it could no longer take effect, or
    /// `None` if there is no such bound.
    pub closed: Option<Moment>,
}

/// The position and time of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// The position in the order of events. It must be unique within a history.
    pub index: usize,
    /// The time in nanoseconds, which must not decrease from event to event. Models without time
    /// ignore it.
    pub at_ns: u64,
}

impl Moment {
    /// Creates a moment for a history without times.
    #[must_use]
    pub fn event(index: usize) -> Self {
        Self { index, at_ns: 0 }
    }
}

/// Whether a history is linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Linearizable.
    Ok,
    /// Not linearizable.
    Violation(Refuted),
    /// A limit was reached before there was a verdict.
    Unknown(LimitReached),
}

/// Why a history is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refuted {
    /// The partition that failed, formatted with `Debug`.
    pub part: String,
    /// The index of the operation whose return value ended the longest valid order.
    pub op: usize,
    /// The longest valid order that was found, as indices into the history.
    pub explained: Vec<usize>,
    /// The state after those operations, formatted with `Debug`.
    pub state: String,
}

/// The result of [`check`]: a verdict, and statistics about the search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The verdict.
    pub verdict: Verdict,
    /// The number of configurations explored.
    pub explored: u64,
    /// The number of independent partitions.
    pub parts: usize,
}

/// The number of configurations that each partition may explore in the first round.
const INITIAL_BUDGET: u64 = 1_000;

/// Checks whether a history is linearizable with respect to `model`.
///
/// [`Limits::explored`] applies to all partitions together, and [`Limits::alive`] is ignored.
///
/// # Examples
///
/// ```
/// use leasehold_testkit::history::linear::{Moment, Recorded, Verdict, check};
/// use leasehold_testkit::history::{Limits, Model, Window};
///
/// /// A counter whose only operation increments it and returns the new value.
/// struct Counter;
///
/// impl Model for Counter {
///     type State = u32;
///     type Op = ();
///     type Ret = u32;
///     type Part = ();
///
///     fn init(&self) -> u32 {
///         0
///     }
///
///     fn step(&self, count: &u32, _: &(), ret: Option<&u32>, _: Window, next: &mut Vec<u32>) {
///         if ret.is_none_or(|ret| *ret == count + 1) {
///             next.push(count + 1);
///         }
///     }
///
///     fn part(&self, _: &()) {}
/// }
///
/// let increment = |invoked, returned, value| Recorded {
///     op: (),
///     ret: Some(value),
///     invoked: Moment::event(invoked),
///     closed: Some(Moment::event(returned)),
/// };
///
/// // A lost update: two concurrent increments both return 1.
/// let history = [increment(0, 2, 1), increment(1, 3, 1)];
/// let checked = check(&Counter, &history, Limits::default());
/// assert!(matches!(checked.verdict, Verdict::Violation(_)));
/// ```
pub fn check<M: Model>(model: &M, history: &[Recorded<M::Op, M::Ret>], limits: Limits) -> Checked {
    let mut parts: BTreeMap<M::Part, Vec<usize>> = BTreeMap::new();
    for (index, recorded) in history.iter().enumerate() {
        parts.entry(model.part(&recorded.op)).or_default().push(index);
    }

    let count = parts.len();
    let mut searches: Vec<(String, Search<'_, M>)> = parts
        .into_iter()
        .map(|(part, ops)| (format!("{part:?}"), Search::new(model, history, ops)))
        .collect();
    searches.sort_by_key(|(_, search)| search.len());

    let (verdict, explored) = run_round_robin(searches, limits);
    Checked { verdict, explored, parts: count }
}

/// Runs the searches in turn, doubling their budget each round, until one finds a violation or all
/// succeed. Returns the verdict and the number of configurations explored.
fn run_round_robin<M: Model>(
    mut searches: Vec<(String, Search<'_, M>)>,
    limits: Limits,
) -> (Verdict, u64) {
    let mut budget = INITIAL_BUDGET;
    let mut explored = 0;

    while !searches.is_empty() {
        let mut unfinished = Vec::with_capacity(searches.len());
        for (part, mut search) in searches {
            let remaining = limits.explored.saturating_sub(explored);
            if remaining == 0 {
                return (Verdict::Unknown(LimitReached::Explored(explored)), explored);
            }

            let before = search.explored();
            let progress = search.run(budget.min(remaining));
            explored += search.explored() - before;

            match progress {
                Progress::Linearizable => {}
                Progress::Refuted => {
                    return (Verdict::Violation(search.explain_failure(part)), explored);
                }
                Progress::Unfinished => unfinished.push((part, search)),
            }
        }

        searches = unfinished;
        budget = budget.saturating_mul(2);
    }

    (Verdict::Ok, explored)
}

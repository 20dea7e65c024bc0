//! The general linearizability checker: any object that has a [`Model`].
//!
//! It searches depth-first over the orders that real time allows, as Wing and Gong do. As Lowe
//! added, it remembers which configurations (operations done, and state) it has visited. Six
//! reductions keep the search short, and none of them changes a verdict:
//!
//! - a pure operation ([`Model::is_pure`]) is taken as soon as it fits;
//! - of unknown operations with the same effect ([`Model::same_effect`]) the earliest is used
//!   first;
//! - an operation with an unknown outcome is not tried in a state that it would not change;
//! - of the operations that may come next, only these are tried: the one that closes first, and
//!   each that does not commute ([`Model::commute`]) with one chosen already;
//! - a state from which a later answer can't be reached ([`Model::leads_to`]) is given up at once;
//! - the search ends once every operation with a known outcome has its place: the others may have
//!   had no effect.
//!
//! Independent parts ([`Model::part`]) are searched in turns with growing budgets of steps, so that
//! one hard part cannot hide that another is plainly wrong; the first refuted part ends the check.

mod done;
mod order;
mod search;
mod seen;

use std::collections::BTreeMap;

use self::search::{Progress, Search};
use super::{LimitReached, Limits};
use crate::model::Model;
#[doc(hidden)]
#[deprecated = "moved to `selftest`"]
pub use crate::selftest::{KvFileError, read_kv};

/// One operation of a history on a user's object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recorded<Op, Ret> {
    /// What was called.
    pub op: Op,
    /// What it returned; `None` if that is unknown (then it may also not have taken effect).
    pub ret: Option<Ret>,
    /// When it was called.
    pub invoked: Moment,
    /// When it returned. If its outcome is unknown, the moment after which it can't take effect any
    /// more; `None` if there is no such moment.
    pub closed: Option<Moment>,
}

/// A place in the total order of events, and a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// Place in the order of events; no two events of a history share one.
    pub index: usize,
    /// Nanoseconds; never decreases along the indices. Models without time ignore it.
    pub at_ns: u64,
}

impl Moment {
    /// The moment of an event in a history without times.
    #[must_use]
    pub fn event(index: usize) -> Self {
        Self { index, at_ns: 0 }
    }
}

/// What the checker found.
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
    /// The part, as `Debug` prints it.
    pub part: String,
    /// The operation at which the longest valid order ended (index into the history): no order
    /// found allows what it returned.
    pub op: usize,
    /// The longest valid order that was found, as indices into the history.
    pub explained: Vec<usize>,
    /// The state after these operations, as `Debug` prints it.
    pub state: String,
}

/// A verdict, and what it took.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The verdict.
    pub verdict: Verdict,
    /// Configurations visited.
    pub explored: u64,
    /// How many independent parts the history has.
    pub parts: usize,
}

/// Budget of the first turn of each part.
const FIRST_BUDGET: u64 = 1_000;

/// Checks a history. `limits.explored` bounds the configurations visited over all parts;
/// `limits.alive` is not used.
///
/// ```
/// use leasehold_testkit::check::Limits;
/// use leasehold_testkit::check::linear::{Moment, Recorded, Verdict, check};
/// use leasehold_testkit::model::{Register, RegisterOp, RegisterRet};
///
/// let op = |op, ret, from, to| Recorded {
///     op,
///     ret: Some(ret),
///     invoked: Moment::event(from),
///     closed: Some(Moment::event(to)),
/// };
/// let history = [
///     op(RegisterOp::Write(1), RegisterRet::Written, 0, 1),
///     op(RegisterOp::Read, RegisterRet::Value(0), 2, 3),
/// ];
/// let checked = check(&Register { initial: 0 }, &history, Limits::default());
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
    let (verdict, explored) = take_turns(searches, limits);
    Checked { verdict, explored, parts: count }
}

/// Gives each search a turn with a budget that doubles from round to round, until one refutes its
/// part or all have found a valid order.
fn take_turns<M: Model>(
    mut searches: Vec<(String, Search<'_, M>)>,
    limits: Limits,
) -> (Verdict, u64) {
    let mut budget = FIRST_BUDGET;
    let mut explored = 0;
    while !searches.is_empty() {
        let mut unfinished = Vec::with_capacity(searches.len());
        for (part, mut search) in searches {
            let left = limits.explored.saturating_sub(explored);
            if left == 0 {
                return (Verdict::Unknown(LimitReached::Explored(explored)), explored);
            }
            let before = search.explored();
            let progress = search.run(budget.min(left));
            explored += search.explored() - before;
            match progress {
                Progress::Linearizable => {}
                Progress::Refuted => return (Verdict::Violation(search.refuted(part)), explored),
                Progress::Unfinished => unfinished.push((part, search)),
            }
        }
        searches = unfinished;
        budget = budget.saturating_mul(2);
    }
    (Verdict::Ok, explored)
}

//! The lock checker: an exact streaming search over what the backend's state may have been.
//!
//! The checker reads the events of a history in order. After each event it has a set of
//! *configurations*: every state that the backend may be in, with the open operations that have
//! taken effect in it. The ends of leases and the instant "now" are kept as a *zone* (bounds on
//! differences), so one algorithm serves exact and uncertain time. When an operation returns and no
//! configuration explains its outcome, the history is a violation. The cost depends on how many
//! operations are open at once, not on the length of the history.
//!
//! Five reductions keep the set small, and none of them changes a verdict:
//!
//! - A *pure* operation, whose outcome changes no state (`held`, `lost`, …), is done as soon as the
//!   outcome fits.
//! - Tokens only grow, so those that occur in answers were granted in ascending order.
//! - Of operations without an answer that ask for the same, the earliest is used first. Of two
//!   configurations that are otherwise alike, the one that used up more of these operations is
//!   dropped.
//! - A dropped acquire may leave a lease behind. Of several such leases, only the one that ends
//!   last is kept.
//! - Of several readers without an answer, only one at a time blocks the key.
//!
//! On a server, a waiting acquire may also lose a grant before it receives it, and queue again. The
//! checker considers that only where the search fails without it.
//!
//! Each key is checked alone, unless a request for several keys connects it with others.

mod config;
mod ends;
mod explain;
mod guards;
mod left;
mod moves;
mod open;
mod part;
mod prepare;
mod run;
mod table;
mod unseen;
mod zone;

pub use explain::{CandidateState, Impasse, PossibleLease};

/// The former name of [`CandidateState`].
#[deprecated(note = "renamed to `CandidateState`")]
pub type Possible = CandidateState;

use self::config::Slots;
use self::part::Part;
use self::run::{Search, Stop};
use super::{LimitReached, Limits};
use crate::history::History;
use crate::model::lock::{Policy, Slack};

/// How a history is judged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// How the backend's clock may differ from the recorder's.
    pub slack: Slack,
    /// What the backend promises.
    pub policy: Policy,
    /// How much may be explored.
    pub limits: Limits,
}

/// What the checker found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The specification allows the history.
    Ok,
    /// The specification does not allow the history: nothing that may have happened explains one of
    /// its outcomes.
    Violation(Box<Impasse>),
    /// A limit was reached before there was a verdict.
    Unknown(LimitReached),
}

impl Verdict {
    /// Whether the history is allowed.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        *self == Self::Ok
    }

    /// Whether the history is certainly not allowed.
    #[must_use]
    pub fn is_violation(&self) -> bool {
        matches!(self, Self::Violation(_))
    }

    /// `ok`, `violation` or `unknown`.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Violation(_) => "violation",
            Self::Unknown(_) => "unknown",
        }
    }
}

/// A verdict, and what it took.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The verdict. A violation of one key outweighs an unfinished search on another.
    pub verdict: Verdict,
    /// Configurations made.
    pub explored: u64,
    /// The most configurations alive at once.
    pub widest: usize,
    /// How many independent parts the history has.
    pub parts: usize,
}

/// Checks a history against the specification of leases.
///
/// ```
/// use leasehold_testkit::check::lock::{Options, check};
/// use leasehold_testkit::history::{Call, HistoryBuilder, LeaseRequest, Outcome};
///
/// let mut history = HistoryBuilder::new();
/// for (client, token) in [("c1", 1), ("c2", 2)] {
///     let request = LeaseRequest::exclusive(format!("{client}.1"), "orders/42", 1_000);
///     let op = history.invoke(0, client, Call::TryAcquire(request))?;
///     history.returned(0, op, Outcome::Granted { token, ttl_ns: 1_000 })?;
/// }
/// assert!(check(&history.finish(), &Options::default()).verdict.is_violation());
/// # Ok::<(), leasehold_testkit::history::HistoryError>(())
/// ```
#[must_use]
pub fn check(history: &History, options: &Options) -> Checked {
    let mut parts = prepare::parts(history, options);
    let mut checked = Checked { verdict: Verdict::Ok, explored: 0, widest: 0, parts: parts.len() };
    for part in &mut parts {
        let verdict = check_part(part, options, &mut checked);
        match verdict {
            Verdict::Violation(_) => {
                checked.verdict = verdict;
                return checked;
            }
            Verdict::Unknown(_) => checked.verdict = verdict,
            Verdict::Ok => {}
        }
    }
    checked
}

/// Searches a part. If this finds a violation under uncertain time, the search is repeated with
/// more waiting acquires that may lose a grant and queue again, until all of them may.
fn check_part(part: &mut Part, options: &Options, checked: &mut Checked) -> Verdict {
    let mut look_back = part.longest_lease();
    loop {
        let verdict = judge(part, options, checked);
        let Verdict::Violation(impasse) = &verdict else { return verdict };
        let at = i64::try_from(impasse.at_ns).unwrap_or(i64::MAX);
        if options.slack.is_exact() || !part.let_more_requeue(at, &mut look_back) {
            return verdict;
        }
    }
}

/// Searches a part with room for as many operations as it has open at once.
fn judge(part: &Part, options: &Options, checked: &mut Checked) -> Verdict {
    match part.width {
        width if width <= Slots::<1>::CAPACITY => search::<1>(part, options, checked),
        width if width <= Slots::<4>::CAPACITY => search::<4>(part, options, checked),
        width if width <= Slots::<64>::CAPACITY => search::<64>(part, options, checked),
        width => Verdict::Unknown(LimitReached::Open(width)),
    }
}

fn search<const W: usize>(part: &Part, options: &Options, checked: &mut Checked) -> Verdict {
    let mut search = Search::<W>::new(part, options);
    let outcome = search.run();
    checked.explored += search.explored;
    checked.widest = checked.widest.max(search.widest);
    match outcome {
        Ok(()) => Verdict::Ok,
        Err(Stop::Violation(impasse)) => Verdict::Violation(impasse),
        Err(Stop::Limit(reached)) => Verdict::Unknown(reached),
    }
}

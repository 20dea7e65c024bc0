//! The lock checker: a linearizability checker for leases. [`check`] describes the algorithm.

mod budget;
mod configuration;
mod expiry;
mod explain;
mod open;
mod orphans;
mod partition;
mod preconditions;
mod prepare;
mod search;
mod table;
mod transitions;
mod unknown_outcomes;
mod zone;

pub use explain::{CandidateState, Impasse, PossibleLease};

use self::configuration::Slots;
use self::partition::Partition;
use self::search::{Search, Stop};
use super::{LimitReached, Limits};
use crate::history::{History, Policy, Slack};

/// Settings for the linearizability [`check`].
///
/// The default assumes that leases expire exactly on time, as on a virtual clock. For a history
/// from a real server, set [`slack`](Self::slack), or a correct backend can fail the check. The
/// [module documentation](crate::history#checking-a-real-server) has an example.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// How the backend's clock may differ from the recorder's.
    pub slack: Slack,
    /// The optional guarantees to check.
    pub policy: Policy,
    /// The limits on the search.
    pub limits: Limits,
}

/// Whether a history satisfies the lease specification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The history is linearizable.
    Ok,
    /// The history is not linearizable: no valid order of its operations explains all responses.
    Violation(Box<Impasse>),
    /// A limit was reached before there was a verdict.
    Unknown(LimitReached),
}

impl Verdict {
    /// Returns `true` if the history is linearizable.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        *self == Self::Ok
    }

    /// Returns `true` if the history is proven not to be linearizable.
    #[must_use]
    pub fn is_violation(&self) -> bool {
        matches!(self, Self::Violation(_))
    }

    /// Returns `"ok"`, `"violation"` or `"unknown"`.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Violation(_) => "violation",
            Self::Unknown(_) => "unknown",
        }
    }
}

/// The result of [`check`]: a verdict, and statistics about the search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The verdict. A violation on one key takes precedence over a limit reached on another.
    pub verdict: Verdict,
    /// The number of configurations explored. A large one counts as several, as in [`Limits`].
    pub explored: u64,
    /// The largest number of configurations kept at once.
    pub widest: usize,
    /// The number of partitions: groups of keys that are checked independently.
    pub parts: usize,
}

/// Checks whether a history is linearizable with respect to the lease specification.
///
/// A history from a real server needs [`Options::slack`]. Pass the result to
/// [`Report::new`](crate::history::Report::new) for an explanation.
///
/// # Examples
///
/// Two clients are granted the same key at once:
///
/// ```
/// use leasehold_testkit::history::{Call, HistoryBuilder, LeaseRequest, Options, Outcome, check};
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
///
/// # Algorithm
///
/// The checker reads the events in order, and maintains a set of *configurations*. Each is a state
/// that the backend may be in, together with the in-flight operations that have taken effect in it.
/// If an operation returns and no configuration explains its outcome, the history is not
/// linearizable. An event takes time for each configuration, in proportion to its live leases. The
/// number of configurations can be exponential in the operations that overlap, and in the leases
/// that may expire while an operation depends on them. [`Limits`] ends such a search.
///
/// The current time and the lease expiries are stored as a *zone*, or difference-bound matrix, as
/// in model checkers for timed automata. One algorithm therefore handles both exact and uncertain
/// time. An expiry that is independent of the others is stored as a mere range. Keys are checked
/// independently, unless a multi-key request connects them.
///
/// Six reductions keep the set small without changing any verdict:
///
/// - A *pure* operation, whose outcome changes no state (such as `held` or `lost`), is linearized
///   as soon as its outcome fits.
/// - Whether a lease has expired is left undecided until an operation depends on it.
/// - Tokens only increase, so those in responses must be granted in ascending order.
/// - Among equivalent operations with an unknown outcome, the earliest is used first. If two
///   configurations differ only in how many of them they have used, the one that used more is
///   dropped.
/// - A cancelled acquire may leave an orphaned lease. Only the orphan that expires last is kept.
/// - Among readers with an unknown outcome, only one at a time blocks the key.
///
/// On a real server, a waiter may also lose a grant before receiving it, and queue again. The
/// checker considers this only where the search would otherwise fail.
#[must_use]
pub fn check(history: &History, options: &Options) -> Checked {
    let mut partitions = prepare::partitions(history, options);
    let mut checked =
        Checked { verdict: Verdict::Ok, explored: 0, widest: 0, parts: partitions.len() };

    for partition in &mut partitions {
        let verdict = check_partition(partition, options, history.events(), &mut checked);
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

/// Checks one partition.
///
/// With slack, a violation may only mean that a waiter lost a grant and queued again. The search is
/// therefore repeated with more and more waiters allowed to do so, until all of them are.
fn check_partition(
    partition: &mut Partition,
    options: &Options,
    all_events: usize,
    checked: &mut Checked,
) -> Verdict {
    let mut look_back = partition.longest_lease();
    loop {
        let max_explored =
            options.limits.for_search(partition.events.len(), all_events, checked.explored);
        let verdict = search_with_enough_slots(partition, options, max_explored, checked);
        let Verdict::Violation(impasse) = &verdict else { return verdict };

        let failed_at = i64::try_from(impasse.at_ns).unwrap_or(i64::MAX);
        if options.slack.is_exact() || !partition.allow_more_requeues(failed_at, &mut look_back) {
            return verdict;
        }
    }
}

/// Searches a partition with the smallest bit set that holds all its concurrent operations.
fn search_with_enough_slots(
    partition: &Partition,
    options: &Options,
    max_explored: u64,
    checked: &mut Checked,
) -> Verdict {
    match partition.max_concurrency {
        max_concurrency if max_concurrency <= Slots::<1>::CAPACITY => {
            search::<1>(partition, options, max_explored, checked)
        }
        max_concurrency if max_concurrency <= Slots::<4>::CAPACITY => {
            search::<4>(partition, options, max_explored, checked)
        }
        max_concurrency if max_concurrency <= Slots::<64>::CAPACITY => {
            search::<64>(partition, options, max_explored, checked)
        }
        max_concurrency => Verdict::Unknown(LimitReached::Open(max_concurrency)),
    }
}

/// Runs one search with `W` words of slots, and adds its statistics to `checked`.
fn search<const W: usize>(
    partition: &Partition,
    options: &Options,
    max_explored: u64,
    checked: &mut Checked,
) -> Verdict {
    let mut search = Search::<W>::new(partition, options, max_explored);
    let outcome = search.run();

    checked.explored += search.budget.explored();
    checked.widest = checked.widest.max(search.widest);

    match outcome {
        Ok(()) => Verdict::Ok,
        Err(Stop::Violation(impasse)) => Verdict::Violation(impasse),
        Err(Stop::Limit(reached)) => Verdict::Unknown(reached),
    }
}

//! The possible values of the current time and the lease expiries.
//!
//! A history only shows the interval in which a lease was granted. As in model checkers for timed
//! automata, one *zone* stands for all timings that are still possible.

mod matrix;
mod sparse;

use self::matrix::Matrix;
use self::sparse::Sparse;
use crate::history::Span;

/// The variable that is always zero. Differences from it are absolute times.
const ZERO: usize = 0;
/// The variable for the current time.
const NOW: usize = 1;
/// The first of the variables for expiries and minimum holds.
pub(super) const FIRST_LEASE_VAR: usize = 2;

/// The number of variables up to which a plain matrix is the faster representation.
const MAX_DENSE_VARS: usize = 12;

/// A set of integer timings, given by an upper bound on the difference of each pair of variables.
///
/// It cannot represent the empty set. If a `constrain` method returns `false`, no timing is left
/// and the zone must be discarded.
#[derive(Clone, Debug)]
pub(super) struct Zone(Form);

/// The representation depends only on the number of variables.
#[derive(Clone, Debug)]
enum Form {
    Dense(Matrix),
    Sparse(Box<Sparse>),
}

impl Zone {
    /// Creates a zone without leases, in which the time is exactly `now`.
    pub(super) fn at(now: i64) -> Self {
        Self(Form::Dense(Matrix::at(now)))
    }

    /// Returns the upper bound of `x_i − x_j`.
    #[inline]
    fn bound(&self, i: usize, j: usize) -> i64 {
        match &self.0 {
            Form::Dense(matrix) => matrix.bound(i, j),
            Form::Sparse(sparse) => sparse.bound(i, j),
        }
    }

    /// Returns the lower bound of a variable.
    #[inline]
    pub(super) fn earliest(&self, var: usize) -> i64 {
        -self.bound(ZERO, var)
    }

    /// Returns the upper bound of a variable.
    #[inline]
    pub(super) fn latest(&self, var: usize) -> i64 {
        self.bound(var, ZERO)
    }

    /// Adds the constraint `x_i − x_j ≤ bound`.
    #[must_use]
    #[inline]
    fn constrain(&mut self, i: usize, j: usize, bound: i64) -> bool {
        match &mut self.0 {
            Form::Dense(matrix) => matrix.constrain(i, j, bound),
            Form::Sparse(sparse) => sparse.constrain(i, j, bound),
        }
    }

    /// Requires the expiry `var` to be in the future.
    #[must_use]
    pub(super) fn constrain_live(&mut self, var: usize) -> bool {
        self.constrain(NOW, var, -1)
    }

    /// Requires the expiry `var` to have been reached.
    #[must_use]
    pub(super) fn constrain_expired(&mut self, var: usize) -> bool {
        self.constrain(var, NOW, 0)
    }

    /// Requires the time that remains until `var` to be within `span`.
    #[must_use]
    pub(super) fn constrain_remaining(&mut self, var: usize, span: Span) -> bool {
        self.constrain(NOW, var, -span.lo) && self.constrain(var, NOW, span.hi)
    }

    /// Requires `later ≥ earlier + gap`.
    #[must_use]
    pub(super) fn constrain_gap(&mut self, earlier: usize, later: usize, gap: i64) -> bool {
        self.constrain(earlier, later, -gap)
    }

    /// Lets any amount of time pass, up to `to`, which must not be in the past.
    pub(super) fn elapse(&mut self, to: i64) {
        match &mut self.0 {
            Form::Dense(matrix) => matrix.elapse(to),
            Form::Sparse(sparse) => sparse.elapse(to),
        }
    }

    /// Requires the current time to be exactly `at`.
    #[must_use]
    pub(super) fn constrain_now(&mut self, at: i64) -> bool {
        let is_possible = self.constrain(ZERO, NOW, -at) && self.constrain(NOW, ZERO, at);
        if is_possible && let Form::Sparse(sparse) = &mut self.0 {
            sparse.compact();
        }
        is_possible
    }

    /// Advances the current time to exactly `at`.
    #[must_use]
    pub(super) fn advance_to(&mut self, at: i64) -> bool {
        self.elapse(at);
        self.constrain_now(at)
    }

    /// Inserts a variable at index `var`, whose distance from the current time is within `span`.
    pub(super) fn insert(&mut self, var: usize, span: Span) {
        match &mut self.0 {
            Form::Dense(matrix) => {
                matrix.insert(var, NOW, span);
                if matrix.size() > MAX_DENSE_VARS {
                    self.0 = Form::Sparse(Box::new(Sparse::of(matrix.clone())));
                }
            }
            Form::Sparse(sparse) => sparse.insert(var, span),
        }
    }

    /// Removes a variable. The variables after it move down by one.
    pub(super) fn remove(&mut self, var: usize) {
        match &mut self.0 {
            Form::Dense(matrix) => matrix.remove(var),
            Form::Sparse(sparse) => {
                sparse.remove(var);
                if sparse.size() <= MAX_DENSE_VARS {
                    self.0 = Form::Dense(Matrix::from_fn(sparse.size(), |i, j| sparse.bound(i, j)));
                }
            }
        }
    }

    /// Whether `other`, which has the same variables, is a subset of this zone. Adds the number
    /// of bounds that it has derived to `work`.
    #[inline]
    pub(super) fn includes(&self, other: &Self, work: &mut usize) -> bool {
        match (&self.0, &other.0) {
            (Form::Dense(ours), Form::Dense(theirs)) => ours.includes(theirs),
            (Form::Sparse(ours), Form::Sparse(theirs)) => ours.includes(theirs, work),
            _ => false,
        }
    }

    /// Returns the union of both zones, or `None` if no single zone represents it or it is too
    /// expensive to find. Adds the number of bounds that it has derived to `work`.
    pub(super) fn union(&self, other: &Self, work: &mut usize) -> Option<Self> {
        Some(Self(match (&self.0, &other.0) {
            (Form::Dense(ours), Form::Dense(theirs)) => Form::Dense(ours.union(theirs, work)?),
            (Form::Sparse(ours), Form::Sparse(theirs)) => {
                Form::Sparse(Box::new(ours.union(theirs, work)?))
            }
            _ => return None,
        }))
    }

    /// Returns the zone's size in machine words.
    #[inline]
    pub(super) fn words(&self) -> usize {
        match &self.0 {
            Form::Dense(matrix) => matrix.size().pow(2),
            Form::Sparse(sparse) => sparse.words(),
        }
    }
}

#[cfg(test)]
mod tests;

//! A difference-bound matrix (DBM), which has a bound for each pair of variables.

use smallvec::SmallVec;

use super::{NOW, ZERO};
use crate::history::Span;

/// How many bounds one search for a union may compare.
const MAX_UNION_WORK: usize = 1 << 24;

/// The set of integer timings that satisfy `x_i − x_j ≤ bound(i, j)` for each pair of variables.
///
/// The matrix is kept in canonical form: every bound is as tight as the others imply.
#[derive(Clone, Debug)]
pub(super) struct Matrix {
    /// The number of variables.
    size: usize,
    /// The matrix, in row-major order.
    bounds: SmallVec<i64, 9>,
}

impl Matrix {
    /// Creates a matrix without leases, in which the time is exactly `now`.
    pub(super) fn at(now: i64) -> Self {
        Self { size: 2, bounds: SmallVec::inline([0, -now, now, 0]) }
    }

    /// Creates a matrix from bounds that are already in canonical form.
    #[inline]
    pub(super) fn from_fn(size: usize, bound: impl Fn(usize, usize) -> i64) -> Self {
        let mut bounds = SmallVec::with_capacity(size * size);
        for i in 0..size {
            for j in 0..size {
                bounds.push(bound(i, j));
            }
        }

        Self { size, bounds }
    }

    /// Returns the number of variables.
    #[inline]
    pub(super) fn size(&self) -> usize {
        self.size
    }

    #[inline]
    pub(super) fn bound(&self, i: usize, j: usize) -> i64 {
        self.bounds[i * self.size + j]
    }

    /// Adds the constraint `x_i − x_j ≤ bound`.
    #[must_use]
    pub(super) fn constrain(&mut self, i: usize, j: usize, bound: i64) -> bool {
        if bound >= self.bound(i, j) {
            return true;
        }
        if bound + self.bound(j, i) < 0 {
            return false;
        }

        // Restore the canonical form, with the Floyd-Warshall step for the new edge.
        let size = self.size;
        for row in 0..size {
            let to_i = self.bound(row, i) + bound;
            for column in 0..size {
                let through = to_i + self.bound(j, column);
                let cell = &mut self.bounds[row * size + column];
                if through < *cell {
                    *cell = through;
                }
            }
        }

        true
    }

    /// Lets any amount of time pass, up to `to`, which must not be in the past.
    ///
    /// This only loosens the upper bounds of the current time, which keeps the canonical form.
    pub(super) fn elapse(&mut self, to: i64) {
        for j in (0..self.size).filter(|j| *j != NOW) {
            self.bounds[NOW * self.size + j] = to + self.bound(ZERO, j);
        }
    }

    /// Inserts a variable at index `var`, whose distance from the variable `base` is within `span`.
    pub(super) fn insert(&mut self, var: usize, base: usize, span: Span) {
        let old_index = |i: usize| if i > var { i - 1 } else { i };
        *self = Self::from_fn(self.size + 1, |i, j| match (i == var, j == var) {
            (true, true) => 0,
            (true, false) => span.hi + self.bound(base, old_index(j)),
            (false, true) => self.bound(old_index(i), base) - span.lo,
            (false, false) => self.bound(old_index(i), old_index(j)),
        });
    }

    /// Removes a variable. The variables after it move down by one.
    pub(super) fn remove(&mut self, var: usize) {
        let old_index = |i: usize| if i >= var { i + 1 } else { i };
        *self = Self::from_fn(self.size - 1, |i, j| self.bound(old_index(i), old_index(j)));
    }

    /// Whether the range of `var` is all that is known about it.
    pub(super) fn is_independent(&self, var: usize) -> bool {
        let is_implied = |i, j| self.bound(i, j) == self.bound(i, ZERO) + self.bound(ZERO, j);
        let mut others = (0..self.size).filter(|other| *other != var);
        others.all(|other| is_implied(var, other) && is_implied(other, var))
    }

    /// Whether `other` is a subset of this matrix.
    #[inline]
    pub(super) fn includes(&self, other: &Self) -> bool {
        self.size == other.size
            && self.bounds.iter().zip(&other.bounds).all(|(ours, theirs)| theirs <= ours)
    }

    /// Returns the union of both, or `None` if no single matrix represents it or it is too
    /// expensive to find. Adds the number of bounds that it has compared to `work`.
    pub(super) fn union(&self, other: &Self, work: &mut usize) -> Option<Self> {
        let hull = |i, j| self.bound(i, j).max(other.bound(i, j));
        let pairs = || (0..self.size).flat_map(|i| (0..self.size).map(move |j| (i, j)));
        let tighter_in_other: SmallVec<_, 16> =
            pairs().filter(|&(k, l)| other.bound(k, l) < self.bound(k, l)).collect();

        // The hull is the union unless one of its timings exceeds a bound of each matrix.
        for (i, j) in pairs().filter(|&(i, j)| self.bound(i, j) < other.bound(i, j)) {
            let exceeds_both = |&(k, l): &(usize, usize)| {
                other.bound(k, l) < hull(k, j) - self.bound(i, j) - 1 + hull(i, l)
            };
            *work += tighter_in_other.len();
            if *work > MAX_UNION_WORK || tighter_in_other.iter().any(exceeds_both) {
                return None;
            }
        }

        Some(Self::from_fn(self.size, hull))
    }
}

//! A difference-bound matrix (DBM) over the current time and the lease expiries.
//!
//! A history only shows the interval in which a lease was granted. As in model checkers for timed
//! automata, one *zone* stands for all timings that are still possible.

use smallvec::SmallVec;

use crate::history::Span;

/// The variable that is always zero. Differences from it are absolute times.
const ZERO: usize = 0;
/// The variable for the current time.
pub(super) const NOW: usize = 1;
/// The first of the variables for expiries and minimum holds.
pub(super) const FIRST_LEASE_VAR: usize = 2;

/// The set of integer timings that satisfy `x_i − x_j ≤ bound(i, j)` for each pair of variables.
///
/// The matrix is kept in canonical form: every bound is as tight as the others imply. It cannot
/// represent the empty set. If a `constrain` method returns `false`, no timing is left and the zone
/// must be discarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Zone {
    /// The number of variables.
    size: usize,
    /// The matrix, in row-major order.
    bounds: SmallVec<i64, 9>,
}

impl Zone {
    /// Creates a zone without leases, in which the time is exactly `now`.
    pub(super) fn at(now: i64) -> Self {
        Self { size: 2, bounds: SmallVec::inline([0, -now, now, 0]) }
    }

    #[inline]
    fn bound(&self, i: usize, j: usize) -> i64 {
        self.bounds[i * self.size + j]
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
        let size = self.size;
        for j in 0..size {
            if j != NOW {
                self.bounds[NOW * size + j] = to + self.bound(ZERO, j);
            }
        }

        // Restore the canonical form.
        for row in 0..size {
            let to_now = self.bound(row, NOW);
            for column in 0..size {
                let through = to_now + self.bound(NOW, column);
                let cell = &mut self.bounds[row * size + column];
                if through < *cell {
                    *cell = through;
                }
            }
        }
    }

    /// Requires the current time to be exactly `at`.
    #[must_use]
    pub(super) fn constrain_now(&mut self, at: i64) -> bool {
        self.constrain(ZERO, NOW, -at) && self.constrain(NOW, ZERO, at)
    }

    /// Advances the current time to exactly `at`.
    #[must_use]
    pub(super) fn advance_to(&mut self, at: i64) -> bool {
        self.elapse(at);
        self.constrain_now(at)
    }

    /// Inserts a variable at index `var`, whose distance from the current time is within `span`.
    pub(super) fn insert(&mut self, var: usize, span: Span) {
        let size = self.size + 1;
        let old_index = |i: usize| if i > var { i - 1 } else { i };

        let mut bounds = SmallVec::with_capacity(size * size);
        for i in 0..size {
            for j in 0..size {
                bounds.push(match (i == var, j == var) {
                    (true, true) => 0,
                    (true, false) => span.hi + self.bound(NOW, old_index(j)),
                    (false, true) => self.bound(old_index(i), NOW) - span.lo,
                    (false, false) => self.bound(old_index(i), old_index(j)),
                });
            }
        }

        *self = Self { size, bounds };
    }

    /// Removes a variable. The variables after it move down by one.
    pub(super) fn remove(&mut self, var: usize) {
        let size = self.size - 1;
        let old_index = |i: usize| if i >= var { i + 1 } else { i };

        let mut bounds = SmallVec::with_capacity(size * size);
        for i in 0..size {
            for j in 0..size {
                bounds.push(self.bound(old_index(i), old_index(j)));
            }
        }

        *self = Self { size, bounds };
    }

    /// Whether `other` is a subset of this zone.
    #[inline]
    pub(super) fn includes(&self, other: &Self) -> bool {
        self.size == other.size
            && self.bounds.iter().zip(&other.bounds).all(|(ours, theirs)| theirs <= ours)
    }

    /// Returns the union of both zones, or `None` if no single zone represents it.
    pub(super) fn union(&self, other: &Self) -> Option<Self> {
        let bounds: SmallVec<i64, 9> =
            self.bounds.iter().zip(&other.bounds).map(|(ours, theirs)| *ours.max(theirs)).collect();
        let hull = Self { size: self.size, bounds };

        // The hull is the union only if every part of it outside `self` is inside `other`.
        let size = self.size;
        for i in 0..size {
            for j in 0..size {
                if self.bound(i, j) == hull.bound(i, j) {
                    continue;
                }

                let mut outside = hull.clone();
                if outside.constrain(j, i, -self.bound(i, j) - 1) && !other.includes(&outside) {
                    return None;
                }
            }
        }

        Some(hull)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_bounds_follow_an_uncertain_grant_time() {
        // Variable 2 is the expiry of a lease that is granted between 10 and 14, and lasts 5 or 6.
        let mut zone = Zone::at(10);
        zone.elapse(14);
        zone.insert(2, Span { lo: 5, hi: 6 });
        assert_eq!((zone.earliest(2), zone.latest(2)), (15, 20));

        zone.elapse(30);
        let mut expired = zone.clone();
        assert!(expired.constrain_expired(2));
        assert_eq!((expired.earliest(NOW), expired.latest(NOW)), (15, 30));

        assert!(zone.constrain_now(19) && zone.constrain_live(2));
        assert_eq!((zone.earliest(2), zone.latest(2)), (20, 20));
    }

    #[test]
    fn leases_with_equal_ttls_expire_in_grant_order() {
        let mut zone = Zone::at(0);
        zone.elapse(4);
        zone.insert(2, Span { lo: 5, hi: 5 });
        zone.elapse(4);
        zone.insert(3, Span { lo: 5, hi: 5 });

        assert!(!zone.constrain_gap(3, 2, 1), "the later grant cannot end before the earlier");
    }

    #[test]
    fn union_succeeds_only_if_it_is_convex() {
        let point = |at| {
            let mut zone = Zone::at(0);
            zone.insert(2, Span { lo: at, hi: at });
            zone
        };

        assert!(point(3).union(&point(5)).is_none());

        let joined = point(3).union(&point(4)).unwrap();
        assert_eq!((joined.earliest(2), joined.latest(2)), (3, 4));
        assert!(joined.includes(&point(4)) && !point(4).includes(&joined));
    }
}

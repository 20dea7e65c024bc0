//! A zone with many variables, whose size is linear in those that are independent of each other.
//!
//! Each variable is a row of a small matrix, plus an offset that can take any value in its range
//! whatever the other variables are. The expiry of a lease begins as the time of its grant plus its
//! lifetime, so all keys of a request share one row. Once nothing else depends on that time, the
//! expiry is just a range: an offset from zero. Only a constraint gives a variable its own row.

use super::matrix::Matrix;
use super::{FIRST_LEASE_VAR, NOW, ZERO};
use crate::history::Span;

const NO_OFFSET: Span = Span { lo: 0, hi: 0 };

/// The most variables in which two zones may differ if their union is to be found.
const MAX_UNION_VARS: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Var {
    row: usize,
    offset: Span,
}

/// The variables [`ZERO`] and [`NOW`] always have the rows with these indices, and no offset.
#[derive(Clone, Debug)]
pub(super) struct Sparse {
    matrix: Matrix,
    vars: Vec<Var>,
}

impl Sparse {
    pub(super) fn of(matrix: Matrix) -> Self {
        let vars = (0..matrix.size()).map(|row| Var { row, offset: NO_OFFSET }).collect();
        Self { matrix, vars }
    }

    /// Returns the number of variables.
    pub(super) fn size(&self) -> usize {
        self.vars.len()
    }

    pub(super) fn words(&self) -> usize {
        self.matrix.size().pow(2) + size_of_val(&self.vars[..]) / size_of::<u64>()
    }

    #[inline]
    pub(super) fn bound(&self, i: usize, j: usize) -> i64 {
        if i == j {
            return 0;
        }

        let (one, other) = (self.vars[i], self.vars[j]);
        self.matrix.bound(one.row, other.row) + one.offset.hi - other.offset.lo
    }

    #[must_use]
    pub(super) fn constrain(&mut self, i: usize, j: usize, bound: i64) -> bool {
        if bound >= self.bound(i, j) {
            return true;
        }
        if bound + self.bound(j, i) < 0 {
            return false;
        }

        let one = self.with_exact_offset(i);
        let other = self.with_exact_offset(j);
        self.matrix.constrain(one.row, other.row, bound - one.offset.hi + other.offset.lo)
    }

    /// Moves an uncertain offset into a new row, where it can be constrained.
    fn with_exact_offset(&mut self, var: usize) -> Var {
        let Var { row, offset } = self.vars[var];
        if offset.lo != offset.hi {
            self.vars[var] = Var { row: self.add_row(row, offset), offset: NO_OFFSET };
        }
        self.vars[var]
    }

    fn add_row(&mut self, base: usize, offset: Span) -> usize {
        let row = self.matrix.size();
        self.matrix.insert(row, base, offset);
        row
    }

    pub(super) fn elapse(&mut self, to: i64) {
        // The variables that were inserted at the current time must stay behind when it moves on.
        if self.vars[FIRST_LEASE_VAR..].iter().any(|var| var.row == NOW) {
            let then = self.add_row(NOW, NO_OFFSET);
            for var in self.vars[FIRST_LEASE_VAR..].iter_mut().filter(|var| var.row == NOW) {
                var.row = then;
            }
        }

        self.matrix.elapse(to);
    }

    pub(super) fn insert(&mut self, var: usize, span: Span) {
        self.vars.insert(var, Var { row: NOW, offset: span });
    }

    pub(super) fn remove(&mut self, var: usize) {
        self.vars.remove(var);
    }

    /// Removes the rows that relate no two variables to each other.
    pub(super) fn compact(&mut self) {
        let matrix = &self.matrix;
        if matrix.size() == FIRST_LEASE_VAR {
            return;
        }

        let mut users = vec![0_usize; matrix.size()];
        for var in &self.vars {
            users[var.row] += 1;
        }

        // Express each row by those that are kept.
        let mut kept = Vec::new();
        let mut replacements = Vec::new();
        for (row, users) in users.into_iter().enumerate() {
            let range = Span { lo: -matrix.bound(ZERO, row), hi: matrix.bound(row, ZERO) };
            let is_needed =
                users > 0 && range.lo != range.hi && (users > 1 || !matrix.is_independent(row));
            if row < FIRST_LEASE_VAR || is_needed {
                replacements.push(Var { row: kept.len(), offset: NO_OFFSET });
                kept.push(row);
            } else {
                replacements.push(Var { row: ZERO, offset: range });
            }
        }
        if kept.len() == matrix.size() {
            return;
        }

        for var in self.vars.iter_mut().filter(|var| var.row != ZERO) {
            let Var { row, offset } = replacements[var.row];
            let offset = Span { lo: var.offset.lo + offset.lo, hi: var.offset.hi + offset.hi };
            *var = Var { row, offset };
        }
        self.matrix = Matrix::from_fn(kept.len(), |i, j| matrix.bound(kept[i], kept[j]));
    }

    pub(super) fn includes(&self, other: &Self, work: &mut usize) -> bool {
        if self.vars == other.vars && self.matrix.includes(&other.matrix) {
            return true;
        }

        let is_looser = |i, j| self.bound(i, j) >= other.bound(i, j);
        if !(0..self.size()).all(|var| is_looser(var, ZERO) && is_looser(ZERO, var)) {
            return false;
        }

        let dependent: Vec<usize> =
            (0..self.size()).filter(|var| self.vars[*var].row != ZERO).collect();
        *work += dependent.len().pow(2);
        dependent.iter().all(|i| dependent.iter().all(|j| is_looser(*i, *j)))
    }

    pub(super) fn union(&self, other: &Self, work: &mut usize) -> Option<Self> {
        let is_same_range =
            |var: &usize| self.vars[*var].row == ZERO && self.vars[*var] == other.vars[*var];
        let lease_vars = (FIRST_LEASE_VAR..self.size()).filter(|var| !is_same_range(var));
        let differing: Vec<usize> = [ZERO, NOW].into_iter().chain(lease_vars).collect();
        if differing.len() > MAX_UNION_VARS {
            return None;
        }

        let project = |zone: &Self| {
            Matrix::from_fn(differing.len(), |i, j| zone.bound(differing[i], differing[j]))
        };
        *work += 4 * differing.len().pow(2);
        let matrix = project(self).union(&project(other), work)?;

        let mut vars = self.vars.clone();
        for (row, var) in differing.into_iter().enumerate() {
            vars[var] = Var { row, offset: NO_OFFSET };
        }
        Some(Self { matrix, vars })
    }
}

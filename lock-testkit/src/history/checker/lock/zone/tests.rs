//! Tests the operations on zones, and that both representations agree.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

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

    assert!(point(3).union(&point(5), &mut 0).is_none());

    let joined = point(3).union(&point(4), &mut 0).unwrap();
    assert_eq!((joined.earliest(2), joined.latest(2)), (3, 4));
    assert!(joined.includes(&point(4), &mut 0) && !point(4).includes(&joined, &mut 0));
}

/// The same timings as a zone, and as one matrix however many variables there are.
#[derive(Clone)]
struct Twins {
    zone: Zone,
    matrix: Matrix,
    now: i64,
}

impl Twins {
    fn step(&mut self, random: &mut SmallRng) {
        let size = self.matrix.size();
        let var = random.random_range(FIRST_LEASE_VAR..=size);
        match random.random_range(0..8) {
            0..=2 if size < MAX_DENSE_VARS + 6 => {
                let lo = random.random_range(1..30);
                let span = Span { lo, hi: lo + random.random_range(0..3) };
                self.zone.insert(var, span);
                self.matrix.insert(var, NOW, span);
            }
            3 if var < size => {
                self.zone.remove(var);
                self.matrix.remove(var);
            }
            4 => {
                self.now += random.random_range(0..4);
                self.zone.elapse(self.now);
                self.matrix.elapse(self.now);
            }
            5 if self.zone.latest(NOW) == self.now => {
                assert!(self.zone.constrain_now(self.now));
                assert!(self.matrix.constrain(ZERO, NOW, -self.now));
            }
            _ => {
                let (i, j) = (random.random_range(0..size), random.random_range(0..size));
                self.constrain(i, j, self.matrix.bound(i, j) - random.random_range(0..3));
            }
        }
    }

    fn constrain(&mut self, i: usize, j: usize, bound: i64) {
        let mut next = self.clone();
        let is_possible = next.matrix.constrain(i, j, bound);
        assert_eq!(next.zone.constrain(i, j, bound), is_possible);
        if is_possible {
            *self = next;
        }
    }
}

fn assert_same_bounds(zone: &Zone, matrix: &Matrix) {
    let of_zone = Matrix::from_fn(matrix.size(), |i, j| zone.bound(i, j));
    assert!(of_zone.includes(matrix) && matrix.includes(&of_zone), "{zone:?} {matrix:?}");
}

#[test]
fn sparse_zone_has_the_timings_of_a_matrix() {
    let mut sparse_unions = 0;
    for seed in 0..30 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut twins = Twins { zone: Zone::at(0), matrix: Matrix::at(0), now: 0 };

        for _ in 0..200 {
            let before = twins.clone();
            twins.step(&mut random);
            assert_same_bounds(&twins.zone, &twins.matrix);
            if before.matrix.size() != twins.matrix.size() {
                continue;
            }

            for (one, other) in [(&before, &twins), (&twins, &before)] {
                assert_eq!(
                    one.zone.includes(&other.zone, &mut 0),
                    one.matrix.includes(&other.matrix)
                );
            }
            let union = before.zone.union(&twins.zone, &mut 0);
            let of_matrices = before.matrix.union(&twins.matrix, &mut 0);
            assert_eq!(union.is_some(), of_matrices.is_some());
            if let Some((union, of_matrices)) = union.zip(of_matrices) {
                assert_same_bounds(&union, &of_matrices);
                sparse_unions += usize::from(matches!(union.0, Form::Sparse(_)));
            }
        }
    }

    assert!(sparse_unions > 100, "{sparse_unions}");
}

//! Counts what a run exercised. A passing run that exercised little proves little.

use std::{collections::BTreeSet, ops::AddAssign, sync::Arc};

/// What the clients exercised in a run. Use `+=` to combine several runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// How many leases the server granted.
    pub granted: u64,
    /// How many leases expired before their client released them, excluding those of crashed
    /// clients.
    pub outlived: u64,
    /// The names of the [points](crate::harness::Node::point) that clients reached.
    pub points: BTreeSet<Arc<str>>,
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, other: Self) {
        self.granted += other.granted;
        self.outlived += other.outlived;
        self.points.extend(other.points);
    }
}

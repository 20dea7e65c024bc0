//! How much a run tried. A run that tried little proves little, even if nothing is wrong.

use std::{collections::BTreeSet, ops::AddAssign, sync::Arc};

/// What the clients did in one run, or in many.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// How many leases the server granted.
    pub granted: u64,
    /// How many leases ran out before their client released them. Leases of clients that crashed
    /// don't count.
    pub outlived: u64,
    /// The names of the [points](super::Node::point) that clients reached.
    pub points: BTreeSet<Arc<str>>,
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, other: Self) {
        self.granted += other.granted;
        self.outlived += other.outlived;
        self.points.extend(other.points);
    }
}

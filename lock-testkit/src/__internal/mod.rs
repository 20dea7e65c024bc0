//! What only our own tests and tools use. It can change in any release.

#[cfg(feature = "redis")]
mod redis;

#[cfg(feature = "redis")]
pub use self::redis::*;
#[cfg(feature = "harness")]
pub use crate::harness::sim::{Attempt, plans, shrink_plan};
use crate::history::{History, Slack, Span};
pub use crate::{
    bom::strip_bom,
    history::checker::{
        invariants::{Bounds, Broken, Guarantee, broken},
        queue::{overdue_at, shared_positions},
    },
};
#[cfg(feature = "suite")]
pub use crate::{
    seeded::{simplify, tree},
    suite::generate::{
        Network, Profile, generate, in_real_time, on_virtual_time, on_virtual_time_within,
        programs, reduce, virtual_criteria,
    },
};

/// Returns whether any response in `history` reports a quarantine.
#[must_use]
pub fn in_quarantine(history: &History) -> bool {
    history.in_quarantine()
}

/// Returns how long after its grant an offer may expire, unless that is as for a full lease.
#[must_use]
pub fn offer_span(slack: &Slack, ttl_ns: u64) -> Option<Span> {
    slack.offer(ttl_ns)
}

//! The conformance cases that are written as code, grouped by subject.
//!
//! Each case tests one requirement, and its name begins with the number of the guarantee. A new
//! case must also be added to `suite/list.rs`.

pub(crate) mod batch;
pub(crate) mod cancellation;
pub(crate) mod capabilities;
pub(crate) mod downgrade;
pub(crate) mod edges;
pub(crate) mod exclusion;
pub(crate) mod expiry;
pub(crate) mod extend;
pub(crate) mod extremes;
pub(crate) mod fencing;
pub(crate) mod generated;
pub(crate) mod handover;
pub(crate) mod identity;
pub(crate) mod idle;
pub(crate) mod inspect;
pub(crate) mod list;
pub(crate) mod min_hold;
pub(crate) mod outage;
pub(crate) mod ownership;
pub(crate) mod processes;
pub(crate) mod queue;
pub(crate) mod quorum;
pub(crate) mod restarts;
pub(crate) mod scale;
pub(crate) mod several_keys;
pub(crate) mod shared;
pub(crate) mod sizes;
pub(crate) mod waiting;

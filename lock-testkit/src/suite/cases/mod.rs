//! The cases: each tests one promise of the contract. Its name begins with the guarantee that the
//! promise belongs to.

pub(crate) mod cancellation;
pub(crate) mod crowds;
pub(crate) mod downgrade;
pub(crate) mod edges;
pub(crate) mod exclusion;
pub(crate) mod expiry;
pub(crate) mod extend;
pub(crate) mod extras;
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
pub(crate) mod restarts;
pub(crate) mod several_keys;
pub(crate) mod shared;
pub(crate) mod sizes;
pub(crate) mod votes;
pub(crate) mod waiting;

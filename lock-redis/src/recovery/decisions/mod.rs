//! The decisions of recovery for one server, without any I/O.
//!
//! A decision runs under the mutex of the process. It records a response, and prepares the next
//! request from the same state. The [rounds](super::rounds) do the sending and the waiting.

pub(super) mod absent;
pub(super) mod admission;
pub(super) mod connect;
mod context;
pub(super) mod copying;
pub(super) mod epoch_check;
pub(super) mod grants;
mod heartbeat;
mod heartbeat_args;
mod heartbeat_payload;
mod heartbeat_replication;
pub(super) mod heartbeat_response;
mod heartbeat_upload;
pub(super) mod idle;
mod invariants;
mod notice;
pub(super) mod outcomes;
pub(super) mod preconditions;
pub(super) mod quarantine_log;
pub(super) mod reclaim;
pub(super) mod reliance;
pub(super) mod report;
pub(super) mod timers;

pub(super) use context::{Call, Context, Environment, Request};
pub(super) use heartbeat_payload::{Heartbeat, Reason};
pub(super) use invariants::broken_invariant;
pub(super) use notice::{Log, Notice};

//! Property-based testing with concurrent programs of lock operations.
//!
//! Users call [`check_linearizable`]. It and our own tests are built from these parts:
//!
//! - A [`Program`] describes what each client does, and when.
//! - [`programs`] is the proptest strategy that generates and shrinks them.
//! - [`on_virtual_time`] runs a program deterministically on an in-process backend, at thousands of
//!   programs per second. [`in_real_time`] runs one on a server.
//!
//! [`Profile::Grid`] finds bugs at the instant of expiry, and [`Profile::Latency`] finds bugs in
//! overlapping operations.

mod interpreter;
mod network;
mod probe;
mod program;
mod real_time;
mod reduce;
mod server;
mod sessions;
mod strategy;
mod text;
mod virtual_time;

pub use network::Network;
pub use program::{Action, LeaseRef, LeaseSpec, Link, Program, Sharing, Step};
pub use real_time::in_real_time;
pub use reduce::reduce;
pub use server::{Counterexample, ServerCheck, check_linearizable};
pub use strategy::{Profile, generate, programs};
pub use text::ParseProgramError;
pub(crate) use virtual_time::MAX_POLL_INTERVAL;
pub use virtual_time::{on_virtual_time, on_virtual_time_within, virtual_criteria};

pub use crate::history::criteria::{CheckedRun, Criteria, Finding};

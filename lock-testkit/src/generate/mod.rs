//! Concurrent programs of lock operations: made at random, run, recorded, checked and shrunk.
//!
//! To check a backend on a real server, call [`check_linearizable`]. The rest are its parts.
//!
//! A [`Program`] is a value that says what each client does, and when. [`programs`] is the proptest
//! strategy that makes and shrinks programs. [`on_virtual_time`] runs a program on a backend of
//! this process, always in the same way, and thousands of programs a second. [`in_real_time`] runs
//! a program on a server. [`hunt()`] looks for a seed whose program a backend fails.
//!
//! Two profiles find different bugs, and neither replaces the other. [`Profile::Grid`] has two or
//! three clients, no latency, and operations on, just before and just after the ends of leases.
//! [`Profile::Latency`] has more clients, slow and lossy connections, and operations that overlap.

mod hunt;
mod judge;
mod network;
mod play;
mod probe;
mod program;
mod real_time;
mod reduce;
mod server;
mod sessions;
mod strategy;
mod text;
mod virtual_time;

pub use crate::execute::{Stuck, run_until_done};
pub use hunt::{Failure, Hunt, SearchResult, generate, hunt, shrink};
pub use judge::{CheckedRun, Criteria, Finding};
pub use network::Network;
pub(crate) use network::{mix, split_mix};
pub use play::Keys;
pub use program::{Action, LeaseRef, LeaseSpec, Link, Program, Sharing, Step};
pub use real_time::in_real_time;
pub use server::{Counterexample, ServerCheck, check_linearizable};
pub use strategy::{Profile, programs};
pub use text::ParseProgramError;
pub(crate) use virtual_time::POLLING;
pub use virtual_time::{
    on_virtual_time, on_virtual_time_within, virtual_criteria, virtual_criteria_for,
    virtual_runtime,
};

/// The former name of [`LeaseSpec`].
#[deprecated(note = "renamed to `LeaseSpec`")]
pub type Ask = LeaseSpec;

/// The former name of [`CheckedRun`].
#[deprecated(note = "renamed to `CheckedRun`")]
pub type Ran = CheckedRun;

/// The former name of [`SearchResult`].
#[deprecated(note = "renamed to `SearchResult`")]
pub type Hunted = SearchResult;

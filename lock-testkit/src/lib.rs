#![doc = include_str!("../README.md")]
//!
//! # Modules
//!
//! To test your own code:
//!
//! - [`mock`]: backends that return the answers that a test sets.
//! - [`suite`]: the conformance suite: one test per promise of a backend, enrolled in one line.
//! - [`harness`]: tests your own service, which uses locks, in the simulator.
//! - [`generate`]: makes concurrent programs at random, runs them on a backend or a server, and
//!   checks and shrinks them.
//!
//! Their parts:
//!
//! - [`sim`]: a deterministic simulator: clients, clocks, a network, a server, and fault plans.
//! - [`history`]: records of runs: operations, outcomes and times, as JSON lines.
//! - [`record`]: records the history of any backend.
//! - [`model`]: specifications: the [`model::Model`] trait, examples of models, and the sequential
//!   specification of leases.
//! - [`check`]: checks histories: the lock checker, the general linearizability checker, and one
//!   invariant for each guarantee.
//! - [`report`]: explains a failed check by the few operations that contradict each other, as text
//!   or as a page with a time line.
//! - [`vectors`]: tables of operations and their expected outcomes, to test any implementation of
//!   the specification.
//!
//! [`selftest`] is what tests the testkit itself.

mod call;
pub mod check;
mod execute;
pub mod generate;
pub mod harness;
pub mod history;
pub mod mock;
pub mod model;
pub mod record;
pub mod report;
#[cfg(test)]
mod searches;
mod seeded;
pub mod selftest;
pub mod sim;
pub mod suite;
pub mod vectors;

#[doc(hidden)]
#[deprecated = "moved to `selftest`"]
pub use selftest::broken;

/// The version of mockall that [`mock`] uses.
pub use mockall;
/// The version of proptest that the strategies of [`harness`] and [`generate`] use.
pub use proptest;

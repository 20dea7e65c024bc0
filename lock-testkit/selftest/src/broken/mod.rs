//! Backends with one bug each, which prove that the checks find bugs.
//!
//! [`Bug::ALL`] is the catalogue of bugs, and a [`BrokenBackend`] has one of them. The lock checker
//! catches most of them on generated programs. The others, where something that should happen does
//! not, fail a case of the conformance suite. [`put_to_the_test`] returns which check caught a bug,
//! and how many programs it took.
//!
//! Other bugs are not in a backend, but in the code that holds leases on it (a façade): for
//! example, a deadline that counts from the reply. Those are in [`facade`], and the simulator
//! catches them.
//!
//! Two kinds of bugs are not here. No single backend can have those of a quorum of servers. And if
//! a fenced resource accepts stale writes, that is a bug of the resource.

mod backend;
mod bug;
mod catalogue;
pub mod facade;
mod machine;
mod seat;
mod trial;

pub use backend::BrokenBackend;
pub use bug::{Bug, FoundBy};
pub use trial::{Trial, nth_program, put_to_the_test};

//! The conformance suite: one case for each promise that a backend makes.
//!
//! To test a backend, call [`conformance!`](crate::conformance) in a test file of its crate. Each
//! case becomes a test that can be run by its name. Most cases are vectors: lists
//! of operations with their expected outcomes. The others are code. On a virtual clock, the cases
//! check exact instants. In real time, they measure no durations, and check only what the contract
//! makes certain.
//!
//! On a server, [`check_linearizable`] also runs concurrent programs, and checks their histories.
//!
//! The guarantees have the numbers of the page `guarantees` in [`leasehold::guide`]:
//!
//! | Family | Guarantees | Promise |
//! |---|---|---|
//! | exclusion, shared, several keys, minimum hold | G1 | which leases of a key may be live at the same time |
//! | expiry, extend | G1, G3 | a lease is live until its end, and no longer at its end |
//! | fencing | G2 | tokens are unique and grow |
//! | ownership | G4 | only the id of a lease can extend and release it |
//! | cancellation, identity | G5, G8 | a request that was dropped, repeated or given up leaves nothing behind |
//! | queue | G6 | first come, first served |
//! | waiting | G7 | a freed key reaches a waiter |
//! | processes | G1, G2, G7 | the same between two clients, and over a crash of the server |
//! | sizes, idle | G1 to G8 | the same with many leases, waiters and keys, and after a long time |
//! | generated | G1, G8 | every call changes what it names and nothing else, also if a lease ends, another client acts or the server restarts in the middle of it |
//! | inspect, extras | G8 | what a backend answers is true |
//!
//! The part of G3 about `is_valid` and `lost` is a promise of the `Locker`, not of a backend. G9 is
//! a promise of the resource that checks the tokens: [`check_fenced_store`] tests such a store.

mod case;
mod cases;
mod conformance;
mod fenced;
mod fixture;
mod list;
mod pace;
pub(crate) mod progress;
mod run;
mod sequence;
mod spec;
mod trial;

pub use case::Case;
pub use fenced::check_fenced_store;
pub use fixture::{Erased, Fixture, InArc, InBox, Running, TestTime};
pub(crate) use run::check_sequences;
pub use run::{Report, Suite, check_without, run_case};

#[doc(inline)]
pub use crate::generate::{
    CheckedRun, Counterexample, Criteria, Program, ServerCheck, check_linearizable,
};

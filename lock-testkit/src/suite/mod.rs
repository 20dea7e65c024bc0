//! Conformance tests for your own [`LockBackend`](leasehold::LockBackend) or fenced store.
//!
//! Implement [`Fixture`] to start your backend, and call [`conformance!`](crate::conformance) in a
//! test file. Each [`Case`] becomes a test that you can run by name. On a virtual clock, the cases
//! check exact instants. In real time, they allow for latency and clock drift.
//!
//! If your backend has a server, also call [`check_linearizable`], which runs concurrent programs
//! on it and checks their histories.
//!
//! # Coverage
//!
//! A case's name begins with the number of a guarantee from the `guarantees` page of
//! [`leasehold::guide`].
//!
//! | Subject | Guarantees | What is checked |
//! |---|---|---|
//! | Exclusive and shared locks, several keys, minimum holds | G1 | Only compatible leases are live at the same time. |
//! | Expiry and extension | G1, G3 | A lease is live until it expires, and no longer. |
//! | Fencing | G2 | Tokens are unique and increasing. |
//! | Ownership | G4 | Only a lease's own id can extend or release it. |
//! | Cancellation and retries | G5, G8 | A dropped, retried or released request leaks nothing. |
//! | Queues | G6 | Waiters are served in FIFO order. |
//! | Waiting | G7 | A key that becomes free is granted to a waiter. |
//! | Processes and restarts | G1, G2, G7 | The guarantees hold between two clients, and across a server crash. |
//! | Scale and idle time | G1 to G8 | They hold with many leases, waiters and keys, and after a long time. |
//! | Random sequences | G1, G8 | A call has exactly its specified effect, even if an expiry, another client or a restart interrupts it. |
//! | Inspection and capabilities | G8 | The backend's responses are accurate. |
//!
//! `Locker`, not the backend, upholds the part of G3 about `is_valid` and `lost`. G9 is up to the
//! resource that checks the tokens, which you can test with [`check_fenced_store`].

mod auto_advance;
mod case;
mod cases;
mod conformance;
mod fenced;
mod fixture;
pub(crate) mod generate;
mod list;
pub(crate) mod progress;
mod run;
mod sequence;
mod spec;
mod trial;

pub use case::Case;
pub use fenced::check_fenced_store;
pub use fixture::{Erased, Fixture, InArc, InBox, Running, TestTime};
pub use generate::{
    Action, CheckedRun, Counterexample, Criteria, Finding, LeaseRef, LeaseSpec, Link,
    ParseProgramError, Program, ServerCheck, Sharing, Step, check_linearizable,
};
pub(crate) use run::check_sequences;
pub use run::{Report, Suite, check_without, run_case};

pub use crate::{
    execute::Stuck,
    history::checker::invariants::{Bounds, Broken, Guarantee},
};

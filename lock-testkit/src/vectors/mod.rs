//! Outcome vectors: lists of operations with their expected outcomes. Together they are the
//! sequential specification, and can be run against every implementation of it.
//!
//! The vectors and their format are in `spec` of this package. An implementation needs a small
//! adapter, a [`Machine`]. For any [`LockBackend`](leasehold::LockBackend) on a virtual clock there
//! is one already, [`BackendMachine`]. The [conformance suite](crate::suite) runs the vectors
//! against every backend, on a virtual clock or in real time.
//!
//! ```
//! use leasehold_memory::MemoryBackend;
//! use leasehold_testkit::vectors::{BackendMachine, Vector, run};
//!
//! # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
//! for vector in Vector::specification() {
//!     let (backend, clock) = MemoryBackend::manual(7);
//!     run(vector, &mut BackendMachine::new(backend, clock)).await?;
//! }
//! # Ok::<(), leasehold_testkit::vectors::Mismatch>(())
//! # }).unwrap();
//! ```

mod backend;
mod calls;
mod describe;
mod format;
mod machine;
mod run;
mod specification;
mod step;
mod tokens;

pub use backend::BackendMachine;
pub(crate) use calls::Calls;
pub use format::{Vector, VectorError};
pub use machine::{Answer, Event, Machine, Operation, Outcome};
pub use run::{Mismatch, run};
pub(crate) use step::Mapping;

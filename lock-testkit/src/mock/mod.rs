//! Backends for testing the error paths of your own code. They give the answers that you choose,
//! which a real backend rarely gives.
//!
//! | You want | Take |
//! |---|---|
//! | a call that fails with a given error, or that never gets an answer | [`ScriptedBackend`]: a list of answers |
//! | expectations on arguments and numbers of calls | [`MockLockBackend`], by mockall |
//!
//! Neither keeps the promises of [`LockBackend`](leasehold::LockBackend). To test what your code
//! does with *locks*, use [`MemoryBackend`](leasehold_memory::MemoryBackend). It can also fail a
//! call, be down, let a key expire, add latency and list its calls.

mod mockall;
mod scripted;

pub use mockall::{Expectations, MockLockBackend};
pub use scripted::{Answer, Call, ScriptedBackend};

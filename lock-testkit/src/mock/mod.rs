//! Mock backends, for testing how your code handles a specific response.
//!
//! | Backend | Use it to |
//! |---|---|
//! | [`ScriptedBackend`] | return a list of responses, including errors and calls that hang |
//! | [`MockLockBackend`] | set mockall expectations on arguments and call counts |
//!
//! Neither of them locks anything. To test your code with working locks, use
//! [`MemoryBackend`](leasehold_memory::MemoryBackend), which can also inject errors, outages,
//! expiry and latency, and record its calls.

mod mockall;
mod scripted;

pub use mockall::{Expectations, MockLockBackend};
pub use scripted::{Answer, Call, ScriptedBackend};

//! A lease's lifecycle in this process: registered → held → expiring → lost or released.
//!
//! [`state`] is the state machine, without a clock or I/O. [`record`] shares it between the guard,
//! the protected code and the keeper. [`keeper`] renews leases and reports their loss. [`reaper`]
//! releases dropped leases, and [`retry`] queues the releases that failed.

pub(crate) mod keeper;
mod loss;
mod lost;
pub(crate) mod reaper;
pub(crate) mod record;
mod renewal;
mod retry;
mod state;
mod worker;

pub use loss::Loss;
pub(crate) use lost::BackgroundTasks;
pub use lost::{Expiring, Lost};
pub(crate) use renewal::extend_all;
pub(crate) use state::{End, KeepAlive, Terms};

//! A lease's life in this process: registered → held → expiring → lost or released.
//!
//! [`life`] is that state machine, without clock or I/O. [`record`] shares one life between the
//! guard, the code that works under the lease, and the keeper. [`keeper`] renews leases and reports
//! their loss. [`reaper`] releases what was dropped, and [`retry`] has the releases that failed.

pub(crate) mod keeper;
mod life;
mod loss;
mod lost;
pub(crate) mod reaper;
pub(crate) mod record;
mod renewal;
mod retry;
mod worker;

pub(crate) use life::{End, KeepAlive, Terms};
pub use loss::Loss;
pub(crate) use lost::Background;
pub use lost::{Expiring, Lost};
pub(crate) use renewal::extend_all;

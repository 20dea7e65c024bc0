//! Fault injection: how the lines of a plan take effect in a run.
//!
//! [`triggers`] decides when a fault fires, [`inject`] starts it, and [`heal`] ends it. The other
//! modules implement the faults on messages, user requests and client processes.

mod heal;
mod inject;
pub(super) mod messages;
mod process;
pub(super) mod requests;
pub(super) mod triggers;

//! Opens the data that releases have stored.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "helpers of tests too")]

#[path = "../../side/job.rs"]
mod job;
mod server;
mod stored;

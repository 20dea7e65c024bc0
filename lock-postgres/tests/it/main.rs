//! The tests of the backend and the fence, on real servers.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]

mod address;
mod batches;
mod config;
mod conformance;
mod cost;
mod crowd;
mod failover;
mod faults;
mod fence;
mod holding;
mod install;
mod login;
mod lost_updates;
mod preflight;
mod schemas;
mod slow;
mod support;
mod tls;
mod upgrade;

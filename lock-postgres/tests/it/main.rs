//! The tests of the backend and the fence, on real servers.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]
#![cfg_attr(not(feature = "__slow_tests"), allow(unused, reason = "the slow tests use it"))]

mod address;
mod batches;
#[cfg(feature = "__slow_tests")]
mod busy;
#[cfg(feature = "__slow_tests")]
mod cleanup;
#[cfg(feature = "__slow_tests")]
mod clock;
#[cfg(feature = "__slow_tests")]
mod commits;
mod config;
mod conformance;
#[cfg(feature = "__slow_tests")]
mod copies;
#[cfg(feature = "__slow_tests")]
mod cost;
#[cfg(feature = "__slow_tests")]
mod crowd;
#[cfg(feature = "__slow_tests")]
mod dropped;
#[cfg(feature = "__slow_tests")]
mod failover;
#[cfg(feature = "__slow_tests")]
mod faults;
mod fence;
#[cfg(feature = "__slow_tests")]
mod followers;
#[cfg(feature = "__slow_tests")]
mod hangs;
mod holding;
#[cfg(feature = "__slow_tests")]
mod hosts;
mod install;
#[cfg(feature = "__slow_tests")]
mod listen;
#[cfg(feature = "__slow_tests")]
mod load;
mod login;
#[cfg(feature = "__slow_tests")]
mod lost_updates;
#[cfg(all(feature = "__slow_tests", feature = "metrics"))]
mod metrics;
mod preflight;
mod schemas;
#[cfg(feature = "__slow_tests")]
mod sequences;
#[cfg(feature = "__slow_tests")]
mod silence;
#[cfg(feature = "__slow_tests")]
mod slow;
mod support;
#[cfg(feature = "__slow_tests")]
mod threads;
mod tls;
#[cfg(feature = "__slow_tests")]
mod unhealthy;
mod upgrade;
#[cfg(feature = "__slow_tests")]
mod user_rotation;

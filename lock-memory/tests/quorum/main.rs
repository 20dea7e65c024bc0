//! Tests `QuorumBackend` on in-memory nodes that pause, lose their data and have drifting clocks.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]
#![cfg_attr(not(feature = "__slow_tests"), allow(unused, reason = "the slow tests use it"))]

#[allow(dead_code, reason = "the testkit uses the rest")]
#[path = "../../../lock-testkit/src/call.rs"]
mod call;
#[cfg(feature = "__slow_tests")]
mod chaos;
#[cfg(feature = "__slow_tests")]
mod conformance;
mod connect;
mod contention;
mod faults;
mod inspect;
mod migration;
mod minority;
mod node;
#[cfg(feature = "__slow_tests")]
mod progress;
#[path = "../../../lock-testkit/src/searches.rs"]
mod searches;
mod support;
mod tokens;

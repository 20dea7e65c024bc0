//! End-to-end tests of the CLI, with real processes and servers.
#![cfg(unix)]
#![cfg_attr(not(feature = "__slow_tests"), allow(unused, reason = "the slow tests use it"))]

mod admin;
mod certificates;
#[cfg(feature = "__slow_tests")]
mod descendants;
mod elect;
#[cfg(feature = "__slow_tests")]
mod environment;
#[cfg(feature = "__slow_tests")]
mod flock;
#[cfg(feature = "__slow_tests")]
mod late_grants;
#[cfg(feature = "__slow_tests")]
mod lease_loss;
#[cfg(feature = "__slow_tests")]
mod library;
#[cfg(feature = "__slow_tests")]
mod manual;
mod nested;
mod postgres;
#[cfg(feature = "__slow_tests")]
mod quarantine;
#[cfg(feature = "__slow_tests")]
mod remaining;
mod run;
mod sharded;
#[cfg(feature = "__slow_tests")]
mod signals;
#[cfg(feature = "__slow_tests")]
mod single_signal;
#[cfg(feature = "__slow_tests")]
mod slow_responses;
mod spawn_failures;
mod startup_errors;
#[cfg(feature = "__slow_tests")]
mod stuck_jobs;
mod support;
#[cfg(feature = "__slow_tests")]
mod terminal;
#[cfg(all(feature = "__slow_tests", any(feature = "tls", feature = "tls-aws-lc-rs")))]
mod tls_features;
mod variables;

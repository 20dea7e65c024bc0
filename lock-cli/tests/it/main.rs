//! The command as its users run it: real processes on real servers.
#![cfg(unix)]
#![cfg_attr(not(feature = "__slow_tests"), allow(unused, reason = "the slow tests use it"))]

#[cfg(all(feature = "__slow_tests", target_os = "linux"))]
mod descendants;
mod electing;
#[cfg(feature = "__slow_tests")]
mod environment;
#[cfg(feature = "__slow_tests")]
mod jobs;
#[cfg(feature = "__slow_tests")]
mod logins;
#[cfg(feature = "__slow_tests")]
mod losing;
mod operating;
mod postgres;
#[cfg(feature = "__slow_tests")]
mod programs;
#[cfg(feature = "__slow_tests")]
mod quarantine;
mod refusing;
mod running;
mod sharded;
#[cfg(feature = "__slow_tests")]
mod signalled;
#[cfg(feature = "__slow_tests")]
mod slow;
mod starting;
mod support;
#[cfg(all(feature = "__slow_tests", target_os = "linux"))]
mod terminal;
#[cfg(all(feature = "__slow_tests", any(feature = "tls", feature = "tls-aws-lc-rs")))]
mod tls_features;

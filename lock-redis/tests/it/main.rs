//! Integration tests of the Redis backend, on real servers that the tests start.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]
#![cfg_attr(not(feature = "__slow_tests"), allow(unused, reason = "the slow tests use it"))]

mod auth;
#[cfg(feature = "__slow_tests")]
mod auth_errors;
#[cfg(feature = "__slow_tests")]
mod blocking;
#[cfg(feature = "__slow_tests")]
mod chaos;
#[cfg(feature = "__slow_tests")]
mod cluster;
mod config;
mod conformance;
#[cfg(feature = "__slow_tests")]
mod connect_lazy;
mod elections;
mod expiry;
#[cfg(feature = "__slow_tests")]
mod failures;
mod fenced;
mod first_program;
#[cfg(feature = "__slow_tests")]
mod footprint;
mod generated;
#[cfg(feature = "__slow_tests")]
mod handover;
#[cfg(feature = "tls")]
mod knocks;
#[cfg(feature = "__slow_tests")]
mod large_history;
mod layers;
mod leases;
#[cfg(feature = "__slow_tests")]
mod least_privilege;
#[cfg(feature = "__slow_tests")]
mod listing;
#[cfg(feature = "__slow_tests")]
mod locker;
#[cfg(feature = "__slow_tests")]
mod managed;
mod metrics;
#[cfg(feature = "__slow_tests")]
mod parity;
#[cfg(feature = "__slow_tests")]
mod paused_client;
#[cfg(feature = "__slow_tests")]
mod plain;
#[cfg(feature = "__slow_tests")]
mod preflight;
#[cfg(feature = "__slow_tests")]
mod queue;
#[cfg(feature = "__slow_tests")]
mod quorum;
#[cfg(feature = "__slow_tests")]
mod quorum_health;
#[cfg(feature = "__slow_tests")]
mod reconnect;
#[cfg(feature = "__slow_tests")]
mod recovery;
#[cfg(feature = "__slow_tests")]
mod sentinel;
#[cfg(feature = "__slow_tests")]
mod sentinel_auth;
mod server_side;
mod sharded;
#[cfg(feature = "__slow_tests")]
mod slow;
#[cfg(feature = "__slow_tests")]
mod summary_cost;
mod support;
#[cfg(feature = "__slow_tests")]
mod threads;
mod timers;
mod tls;
mod urls;
#[cfg(feature = "__slow_tests")]
mod wait_during_outage;
#[cfg(feature = "__slow_tests")]
mod warnings;
mod with_lock;

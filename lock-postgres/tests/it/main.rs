//! Tests the backend and the fence on real servers.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]
#![cfg_attr(not(feature = "__slow_tests"), allow(unused, reason = "the slow tests use it"))]

mod address;
mod auth;
mod backup_user;
mod batches;
#[cfg(feature = "__slow_tests")]
mod cancellation;
#[cfg(feature = "__slow_tests")]
mod cleanup;
#[cfg(feature = "__slow_tests")]
mod clock;
mod config;
#[cfg(feature = "__slow_tests")]
mod confirmations;
mod conformance;
#[cfg(feature = "__slow_tests")]
mod cost;
#[cfg(feature = "__slow_tests")]
mod dump_and_replication;
mod expiring_user;
#[cfg(feature = "__slow_tests")]
mod failover;
#[cfg(feature = "__slow_tests")]
mod faults;
mod fence;
#[cfg(feature = "__slow_tests")]
mod hangs;
#[cfg(feature = "__slow_tests")]
mod hosts;
#[cfg(feature = "__slow_tests")]
mod idle_connection;
#[cfg(feature = "__slow_tests")]
mod idle_reconnect;
#[cfg(feature = "__slow_tests")]
mod idle_waiters;
mod install;
mod keys_and_queues;
#[cfg(feature = "__slow_tests")]
mod last_release;
#[cfg(feature = "__slow_tests")]
mod listen;
#[cfg(feature = "__slow_tests")]
mod load;
#[cfg(feature = "__slow_tests")]
mod lock_all;
#[cfg(feature = "__slow_tests")]
mod lock_conflicts;
#[cfg(feature = "__slow_tests")]
mod long_ttls;
#[cfg(feature = "__slow_tests")]
mod lost_holds;
#[cfg(feature = "__slow_tests")]
mod lost_updates;
#[cfg(feature = "__slow_tests")]
mod many_waiters;
#[cfg(all(feature = "__slow_tests", feature = "metrics"))]
mod metrics;
#[cfg(feature = "__slow_tests")]
mod notifications;
mod preflight;
#[cfg(feature = "__slow_tests")]
mod process;
mod psql;
mod quarantine;
#[cfg(feature = "__slow_tests")]
mod restarts;
mod schemas;
#[cfg(feature = "__slow_tests")]
mod sequences;
#[cfg(feature = "__slow_tests")]
mod silence;
#[cfg(feature = "__slow_tests")]
mod slow;
mod support;
#[cfg(feature = "__slow_tests")]
mod synchronous_standby;
#[cfg(feature = "__slow_tests")]
mod threads;
mod tls;
#[cfg(feature = "__slow_tests")]
mod unhealthy;
mod upgrade;
#[cfg(feature = "__slow_tests")]
mod user_rotation;

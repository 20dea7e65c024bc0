//! The tests of the backend, on servers of their own.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]

mod access;
mod access_refusals;
mod alike;
mod chaos;
mod cluster;
mod config;
mod conformance;
mod expiry;
mod facade;
mod failures;
mod fenced;
mod first_program;
mod generated;
mod kinds;
mod large_history;
mod layers;
mod leases;
mod least_privilege;
mod listing;
mod looks;
mod managed;
mod metrics;
mod plain;
mod preflight;
mod queue;
mod quorum;
mod quorum_as_a_whole;
mod recovery;
mod sentinel;
mod server_side;
mod support;
mod tls;
mod unseen;
mod warnings;
mod with_lock;

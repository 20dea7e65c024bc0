//! The tests of the testkit.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]
#![cfg_attr(not(feature = "__slow_tests"), allow(unused, reason = "the slow tests use it"))]

#[cfg(feature = "__slow_tests")]
mod blocking;
#[cfg(feature = "__slow_tests")]
mod broken_backends;
#[cfg(feature = "__slow_tests")]
mod buggy;
mod byte_order_mark;
#[allow(dead_code, reason = "the testkit uses the rest")]
#[path = "../../src/call.rs"]
mod call;
mod checker_extremes;
#[cfg(feature = "__slow_tests")]
mod checker_scale;
#[cfg(feature = "__slow_tests")]
mod checker_width;
#[cfg(feature = "__slow_tests")]
mod differential;
mod downgrades;
mod escaped_names;
#[cfg(feature = "__slow_tests")]
mod false_positives;
mod fenced_races;
mod fenced_stores;
#[cfg(feature = "__slow_tests")]
mod fifo_in_real_time;
#[cfg(feature = "__slow_tests")]
mod generated;
mod guarantees;
#[cfg(feature = "__slow_tests")]
mod harness;
#[cfg(feature = "__slow_tests")]
mod late_grants;
mod linear;
mod links;
mod memory_faults;
mod min_hold;
mod mocks;
mod offers;
#[cfg(all(feature = "__slow_tests", feature = "redis"))]
mod on_redis;
#[cfg(feature = "__slow_tests")]
mod open_calls;
mod real_redis;
mod recording;
#[cfg(feature = "__slow_tests")]
mod redis_plan_syntax;
mod revoke_lease;
mod samples;
#[path = "../../src/searches.rs"]
mod searches;
#[cfg(feature = "__slow_tests")]
mod server_outages;
#[cfg(feature = "__slow_tests")]
mod simulation;
#[cfg(all(feature = "__slow_tests", target_os = "linux"))]
mod size_limits;
#[cfg(feature = "__slow_tests")]
mod slow_backends;
mod strict_mocks;
mod suite_failures;
mod suite_list;
#[cfg(feature = "__slow_tests")]
mod suite_mutants;
#[cfg(feature = "__slow_tests")]
mod suite_races;
#[cfg(feature = "__slow_tests")]
mod testkit_backends;
#[cfg(feature = "__slow_tests")]
mod third_party;
#[cfg(feature = "__slow_tests")]
mod two_clients;
#[cfg(feature = "__slow_tests")]
mod vectors;
#[cfg(feature = "__slow_tests")]
mod wrappers;

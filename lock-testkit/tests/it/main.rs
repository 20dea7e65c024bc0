//! The tests of the testkit.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]

mod bad_moments;
mod blocking;
mod broken;
mod differential;
mod downgrades;
mod enrolled;
mod extremes;
mod false_positives;
mod fenced_stores;
mod flawed;
mod generated;
mod guarantees;
mod harness;
mod late_grants;
mod linear;
mod links;
mod minimum_holds;
mod mocks;
mod offers;
#[cfg(feature = "redis")]
mod on_redis;
mod open_calls;
mod order_in_real_time;
mod real_redis;
mod recording;
mod redis_words;
mod samples;
mod scale;
#[path = "../../src/searches.rs"]
mod searches;
mod simulation;
mod slow_backends;
mod strict_mocks;
mod suite_list;
mod suite_mutants;
mod switches;
mod third_party;
mod two_clients;
mod vectors;
mod wrappers;

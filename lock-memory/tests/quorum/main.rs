//! A quorum of servers in memory, which stop, lose their data and have clocks of their own.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]

mod chaos;
mod conformance;
mod crowd;
mod faults;
mod in_turn;
mod inspect;
mod joining;
mod minority;
mod node;
mod progress;
#[path = "../../../lock-testkit/src/searches.rs"]
mod searches;
mod support;
mod tokens;

//! Tests of the in-memory backend and its state machine.
#![expect(clippy::unwrap_used, reason = "helpers of tests may fail the test")]

mod cancel;
mod cleanup;
mod determinism;
mod fenced;
mod growth;
mod hosts;
mod interleaving;
mod multi_key;
mod oracle;
mod outcomes;
mod paused;
mod properties;
mod queue;
mod script;
mod support;
mod threads;
mod waiting;

#![cfg_attr(feature = "suite", doc = include_str!("../README.md"))]
//!
//! # Modules
//!
//! | Module | For | Feature |
//! |---|---|---|
//! | [`mock`] | backends that give the answers which a test sets | none |
//! | [`harness`] | your own service under faults, in a deterministic simulator | `harness` |
//! | [`suite`] | your own backend: a test for each promise, and generated programs | `suite` |
//! | [`history`] | recording what a backend answered, checking it, and reporting why it is wrong | `history` |
//!
//! These features are on by default, and each includes those below it. With
//! `default-features = false` only the mocks are compiled. The feature `redis`, which is off by
//! default, lets the harness run your service on the real Redis backend and simulated servers.
#![cfg_attr(
    not(feature = "harness"),
    allow(dead_code, unused_imports, rustdoc::broken_intra_doc_links, reason = "for the rest")
)]
#![allow(unexpected_cfgs, reason = "`semver` is set by the check of the released interfaces")]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "harness")]
pub mod harness;
#[cfg(feature = "history")]
pub mod history;
pub mod mock;
#[cfg(feature = "suite")]
pub mod suite;

// The parts of those four, under the paths that were released. They are hidden from readers, but
// not from the check of the released interfaces, which would take that for a removal.
#[cfg(feature = "history")]
#[cfg_attr(not(semver), doc(hidden))]
pub mod check;
#[cfg(feature = "suite")]
#[cfg_attr(not(semver), doc(hidden))]
pub mod generate;
#[cfg(feature = "history")]
#[cfg_attr(not(semver), doc(hidden))]
pub mod model;
#[cfg(feature = "history")]
#[cfg_attr(not(semver), doc(hidden))]
pub mod record;
#[cfg(feature = "history")]
#[cfg_attr(not(semver), doc(hidden))]
pub mod report;
#[cfg(feature = "history")]
#[cfg_attr(not(semver), doc(hidden))]
pub mod selftest;
#[cfg(feature = "harness")]
#[cfg_attr(not(semver), doc(hidden))]
pub mod sim;
#[cfg(feature = "suite")]
#[cfg_attr(not(semver), doc(hidden))]
pub mod vectors;

#[cfg(feature = "redis")]
#[doc(hidden)]
pub mod __internal;
#[cfg(feature = "history")]
mod call;
#[cfg(feature = "suite")]
mod execute;
#[cfg(test)]
mod searches;
#[cfg(feature = "suite")]
mod seeded;

#[cfg(feature = "harness")]
#[doc(hidden)]
#[deprecated = "moved to `selftest`"]
pub use selftest::broken;

/// The version of mockall that [`mock`] uses.
pub use mockall;
/// The version of proptest that the strategies of [`harness`] use.
#[cfg(feature = "suite")]
pub use proptest;

//! Programs as people write them in their first month with Leasehold: one for each crate that they
//! use beside it. Each is compiled and run as a test; in a program of your own the backend is
//! `RedisBackend::connect(url).await?`.
#![cfg(feature = "macros")]

mod anyhow;
mod async_trait;
mod axum;
mod clap;
mod eyre;
#[cfg(feature = "serde")]
mod serde;
mod thiserror;
mod tower;
mod tracing;

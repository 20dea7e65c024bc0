//! Examples that combine Leasehold with popular crates, one per file. They run as tests on the
//! memory backend. In your own program, use `RedisBackend::connect(url).await?` instead.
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

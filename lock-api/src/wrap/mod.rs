//! Wrappers that add behavior to any backend.

mod prefix;
mod quorum;
mod timeout;

pub use prefix::Prefix;
pub use quorum::QuorumBackend;
pub use timeout::Timeout;

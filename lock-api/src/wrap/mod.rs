//! Wrappers that add behavior to any backend. They can be combined in any order.

mod prefix;
mod quorum;
mod timeout;

pub use prefix::Prefix;
pub use quorum::QuorumBackend;
pub use timeout::Timeout;

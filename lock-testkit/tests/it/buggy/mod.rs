//! Backends with one bug each.

pub(crate) mod client;
mod edge_cases;
pub(crate) mod remote;
mod rewrites;
pub(crate) mod server;
pub(crate) mod wrapped;

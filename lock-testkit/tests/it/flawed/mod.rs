//! Backends with one flaw each.

pub(crate) mod client;
pub(crate) mod map;
mod overlooked;
pub(crate) mod wrapped;

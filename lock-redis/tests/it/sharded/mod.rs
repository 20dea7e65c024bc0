//! Tests a Redis that is sharded behind one address, which needs a hash tag as the prefix.

mod connect;
#[cfg(feature = "__slow_tests")]
mod locking;
mod names;

//! A Redis that is sharded behind one address works with a hash tag as the prefix.

mod connect;
#[cfg(feature = "__slow_tests")]
mod locking;
mod names;

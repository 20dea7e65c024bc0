//! Small objects, each specified as a [`Model`](leasehold_testkit::history::Model).

mod cas;
mod kv;
mod kv_whole;
mod mutex;
mod permits;
mod register;

pub use cas::{Cas, CasOp, CasRet};
pub use kv::{Kv, KvOp, KvRet};
pub use kv_whole::{KvValues, WholeKv};
pub use mutex::{Mutex, MutexOp, MutexRet};
pub use permits::{Permits, PermitsOp, PermitsRet};
pub use register::{Register, RegisterOp, RegisterRet};

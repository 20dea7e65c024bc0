//! Redis, imitated in the process, so that the real backend and its scripts run on virtual time.
//!
//! [`process`] is one server's data and commands. A [`site::Site`] has the processes of a run, and
//! adds what lies between them: [`tcp`], [`replication`], [`sentinel`]s and the [`cluster`].

mod cluster;
mod deployed;
mod faults;
mod first_epoch;
mod lacks;
mod network;
mod process;
mod replication;
mod sentinel;
mod serving;
mod setup;
mod site;
mod socket;
mod stored;
mod tcp;
mod view;

pub use process::{Bytes, Data, Effects, Entry, Reply, Value, slot, text};
pub use setup::{SimRedis, Tuning};
pub use stored::{StoredLease, words};
pub use view::{Event, Observer, View};

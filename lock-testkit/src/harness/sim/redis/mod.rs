//! An in-process simulation of Redis, on which the real backend and its scripts run in virtual
//! time.
//!
//! [`process`] implements the data and commands of one server. A [`datacenter::Datacenter`] owns
//! all processes of a run and connects them through [`tcp`], [`replication`], [`sentinel`] and
//! [`cluster`].

mod cluster;
mod datacenter;
mod deployment;
mod event_loop;
mod faults;
mod first_epoch;
mod network;
mod process;
mod records;
mod replication;
mod sentinel;
mod setup;
mod socket;
mod tcp;
mod validate;
mod view;

pub use process::{Bytes, Data, Effects, Entry, Reply, Value, slot, text};
pub use records::{StoredLease, words};
pub use setup::{SimRedis, Tuning};
pub use view::{Event, Observer, View};

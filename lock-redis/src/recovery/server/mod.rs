//! This process's recovery state for one server.

mod epoch;
mod last_heartbeat;
mod quarantine;
mod replicas;
mod state;
mod successor_search;
mod trust;

pub(super) use epoch::{EpochStatus, Grants, KnownEpoch, Origin, Phase, decode_holder};
pub(super) use last_heartbeat::{LastHeartbeat, stored_start};
pub(super) use replicas::Replication;
pub(super) use state::{RegistrationSettings, Server};
pub(super) use trust::Trust;
pub(crate) use trust::{Confirmation, Setup};

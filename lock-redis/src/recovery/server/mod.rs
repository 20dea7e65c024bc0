//! This process's recovery state for one server.

mod epoch;
mod last_heartbeat;
mod quarantine;
mod replicas;
mod state;
mod trust;

pub(super) use epoch::{EpochStatus, Grants, KnownEpoch, Origin, Phase, decode_holder};
pub(super) use last_heartbeat::LastHeartbeat;
pub(super) use quarantine::TYPICAL_RECONNECT_TIME;
pub(super) use replicas::Replication;
pub(super) use state::{RegistrationSettings, Server};
pub(super) use trust::Trust;
pub(crate) use trust::{Confirmation, Setup};

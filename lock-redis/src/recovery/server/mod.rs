//! This process's recovery state for one server.

mod confirmation;
mod epoch;
mod epoch_status;
mod last_heartbeat;
mod own_entry;
mod quarantine;
mod replicas;
mod settings;
mod state;
mod successor_search;
mod trust;
mod trust_access;

pub(super) use confirmation::Window;
pub(crate) use confirmation::{Confirmation, Setup};
pub(super) use epoch::{KnownEpoch, Origin, Phase};
pub(super) use epoch_status::{EpochStatus, QuarantineState, decode_holder};
pub(super) use last_heartbeat::{LastHeartbeat, stored_start};
pub(super) use replicas::Replication;
pub(super) use settings::RegistrationSettings;
pub(super) use state::{Migration, Server};
pub(super) use trust::Trust;

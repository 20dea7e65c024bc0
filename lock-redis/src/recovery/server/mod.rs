//! What this process knows of one server.

mod epoch;
mod last_heartbeat;
mod quarantine;
mod replicas;
mod state;
mod trust;

pub(super) use epoch::{EpochStatus, Grants, KnownEpoch, Origin, Phase, who};
pub(super) use last_heartbeat::LastHeartbeat;
pub(super) use quarantine::USUAL_RETURN;
pub(super) use replicas::Replication;
pub(super) use state::{Enrolment, Server};
pub(super) use trust::Trust;
pub(crate) use trust::{Confirmation, Setup};

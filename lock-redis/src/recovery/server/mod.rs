//! What this process knows of one server.

mod epoch;
mod grace;
mod last_heartbeat;
mod replicas;
mod state;
mod trust;

pub(super) use epoch::{Answer, Epoch, Grants, Origin, Phase, who};
pub(super) use grace::COME_BACK;
pub(super) use last_heartbeat::LastHeartbeat;
pub(super) use replicas::Replication;
pub(super) use state::{Server, Settings};
pub(super) use trust::Trust;
pub(crate) use trust::{Confirmation, Setup};

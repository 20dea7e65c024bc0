//! Finds out which epoch the server of a connection is in, and runs the rounds of recovery that
//! belong to no operation.

use leasehold::{Effect, Result};

use super::link::Link;
use crate::{error::unavailable, info::ServerInfo, recovery::Round, reply};

/// Takes the place of an epoch id that could not be stored. No script grants a lock under it.
const NO_STORED_ID: &str = "000000000000000000000000";

impl Link {
    /// Runs a round on this connection. Without quarantine there is nothing to do.
    pub(crate) async fn recover(&self, round: Box<Round>) -> Result<()> {
        let Some(registration) = self.registration() else { return Ok(()) };
        registration.run(self, &self.epoch(), round).await.map(drop)
    }

    /// Turns to the epoch that the server is in, and reclaims the leases of this process there.
    pub(super) async fn enter_epoch(&self, info: &ServerInfo) -> Result<()> {
        let id = match info.epoch_id().filter(|_| !self.dialect().stored_epoch_id) {
            _ if self.registration().is_none() => return Ok(()),
            Some(id) => id,
            None => self.stored_epoch_id().await?,
        };
        self.recover(Round::connect(id)).await
    }

    /// Asks the server again for its epoch. `INFO` shows a restart, and the heartbeat a flush.
    pub(super) async fn refresh_epoch(&self) -> Result<()> {
        let (began, info) = (self.runtime().now(), self.server_info().await?);
        if info.is_replica() {
            // It accepts writes, or the script would not have run. The next connection judges that.
            self.abandon();
            return Err(unavailable("the server has become a replica"));
        }
        self.enter_epoch(&info).await?;
        let checked = self.recover(Round::notice_flush(began)).await;
        checked.map_err(|error| error.with_effect(Effect::None))
    }

    /// The epoch id of a server whose `INFO` shows none: a random value, stored by the first
    /// process that finds it missing. So the server has another one whenever it has lost its data.
    async fn stored_epoch_id(&self) -> Result<String> {
        let (name, random) =
            (self.keyspace().stored_epoch_id(), self.runtime().lease_id().expose_hex());
        let mut store = redis::cmd("SET");
        store.arg(&name).arg(&random[..NO_STORED_ID.len()]).arg("NX");
        // A server that refuses this refuses new locks too, and says why each time.
        let _refused = self.command(&store).await;
        let stored = self.command(redis::cmd("GET").arg(&name)).await?;
        Ok(reply::text(&stored).unwrap_or(NO_STORED_ID).to_owned())
    }
}

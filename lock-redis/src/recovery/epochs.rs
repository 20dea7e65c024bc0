//! Finds out which epoch a server is in when a new connection is made, and for a while refuses an
//! old primary that another server took over from.

use std::sync::Arc;

use futures::FutureExt as _;
use leasehold::{Effect, LeaseId, Result, Timestamp};

use super::{
    memory::Memory,
    registration::{Call, Registration},
};
use crate::{
    connection::{Connection, Epoch, EpochOrigin},
    error::unavailable,
    reply,
};

/// Stands for a mark that could not be stored. No script grants a lock under it.
const NO_STORED_MARK: &str = "000000000000000000000000";

impl Registration {
    /// Prepares a new connection to a server in the epoch with this mark. The connection is not
    /// used before the server knows all leases of this process. If the server refuses to store
    /// them, it refuses new locks too, and says why each time.
    pub(crate) async fn prepare(&self, connection: &Connection, mark: &str) -> Result<()> {
        let mut memory = self.lock_memory().await?;
        let before = self.epoch();
        if before.mark() != mark || before.is_over() {
            if connection.ended().has_ended() {
                return Err(unavailable("the connection ended while it was made"));
            }
            let now = self.runtime.now();
            let origin = if self.is_earlier(connection, mark, &memory).await? {
                if now < memory.last_listed() + self.margin {
                    let message = "this address leads to a server that another one took over from";
                    return Err(unavailable(message));
                }
                EpochOrigin::Back
            } else if before.mark() == mark && before.is_open() {
                EpochOrigin::Again
            } else {
                EpochOrigin::New
            };
            self.turn_to(Epoch::new(mark, origin, now));
        }
        let epoch = self.epoch();
        connection.set_epoch(Arc::clone(&epoch));
        // Only a heartbeat shows a flush. A repeated release would take that for its own work.
        if epoch.is_settled() && !self.process.leases.is_releasing(self.number) {
            return Ok(());
        }
        let reported = self.call_or_reclaim(connection, &mut memory, Call::Heartbeat).await;
        drop(memory);
        // This process may not live until its next heartbeat.
        let reported = match reported {
            Ok(()) => self.reclaim_for_absent(connection).boxed().await,
            failed => failed,
        };
        match reported {
            Err(error) if error.effect() == Effect::None && error.code().is_some() => Ok(()),
            reported => reported,
        }
    }

    /// Sends a heartbeat, unless one was sent after `since`. If the server was flushed, this ends
    /// the epoch.
    pub(crate) async fn check_list(&self, connection: &Connection, since: Timestamp) -> Result<()> {
        let mut memory = self.lock_memory().await?;
        // A later call may have been made in the next epoch.
        let is_checked = memory.last_listed() > since && !connection.epoch().is_over();
        if is_checked {
            return Ok(());
        }
        let called = self.call_or_reclaim(connection, &mut memory, Call::Update).await;
        called.map_err(|error| error.with_effect(Effect::None))
    }

    /// Called when the server does not have these leases. If one should still be there, the server
    /// may have been flushed. Then this fails, and the call is repeated once it is reclaimed.
    pub(crate) async fn check_loss(&self, connection: &Connection, ids: &[LeaseId]) -> Result<()> {
        let now = self.runtime.now();
        if !ids.iter().any(|id| self.process.leases.is_live(*id, now)) {
            return Ok(());
        }
        self.check_list(connection, now).await.map_err(|error| error.with_effect(Effect::Unknown))
    }

    /// The mark of a server whose `INFO` shows none: a random value, stored by the first process
    /// that finds it missing. So the server has another one whenever it has lost all its data.
    pub(crate) async fn stored_mark(&self, connection: &Connection) -> Result<String> {
        let (name, random) = (self.keyspace().stored_mark(), self.runtime.lease_id().expose_hex());
        let mut store = redis::cmd("SET");
        store.arg(&name).arg(&random[..NO_STORED_MARK.len()]).arg("NX");
        // A server that refuses this refuses new locks too, and says why each time.
        let _refused = connection.command(&store).await;
        let stored = connection.command(redis::cmd("GET").arg(&name)).await?;
        Ok(reply::text(&stored).unwrap_or(NO_STORED_MARK).to_owned())
    }

    /// Whether the server's epoch began before the last one that this process was in. Then it is an
    /// old primary that goes on. With Sentinels and in a Cluster the numbers of their failovers say
    /// so: an old primary that restarts has the later epoch.
    async fn is_earlier(
        &self,
        connection: &Connection,
        mark: &str,
        memory: &Memory,
    ) -> Result<bool> {
        if let Some(failover) = self.majority.failover() {
            return Ok(failover < memory.failover);
        }
        let Some(since) = memory.since_before(mark) else {
            return Ok(false);
        };
        let answer = connection.command(redis::cmd("GET").arg(self.keyspace().life())).await?;
        let mut words = reply::text(&answer).unwrap_or_default().split(' ');
        let there = words.next() == Some(mark);
        let began = words.next().and_then(|since| since.parse::<u64>().ok());
        Ok(there && began.is_some_and(|began| began < since))
    }
}

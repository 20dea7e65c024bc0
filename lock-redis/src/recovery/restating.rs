//! Restates leases: stores them again on a server that may have lost them, or to which their slots have moved.

use std::time::Duration;

use futures::StreamExt as _;
use leasehold::{Extension, LeaseId, Result};

use super::{leases::Restated, memory::Memory, roll::RollCall};
use crate::{
    connection::{Connection, Epoch},
    error::has_moved,
    reply,
    scripts::Op,
};

/// How many leases one script restates.
const RESTATED_AT_ONCE: usize = 128;
/// How many of these scripts are in flight at a time.
const RESTATING: usize = 32;
/// After this time, a release that was in flight has been answered, or is sent again.
const AFTER_ITS_RELEASE: Duration = Duration::from_secs(1);

impl RollCall {
    /// Restates the leases of this process, and only then reports it as present.
    pub(super) async fn report(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        memory: &mut Memory,
        least: Duration,
    ) -> Result<()> {
        let restated =
            self.process.leases.restated(self.number, self.runtime.now(), !epoch.is_settled());
        let at_once = if connection.is_in_cluster() { 1 } else { RESTATED_AT_ONCE };
        let each: Vec<_> =
            restated.chunks(at_once).map(|some| self.restate(connection, epoch, some)).collect();
        let mut done = futures::stream::iter(each).buffered(RESTATING);
        while let Some(done) = done.next().await {
            done?;
        }
        self.call(connection, epoch, memory, least).await?;
        epoch.settle();
        Ok(())
    }

    async fn restate(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        some: &[Restated],
    ) -> Result<()> {
        let keys: Vec<_> = some.iter().map(|lease| lease.key.clone()).collect();
        let args = some.iter().flat_map(|lease| &lease.args);
        let args: Vec<_> = args.map(String::as_bytes).collect();
        let answer = match connection.run(Op::RestateLeases, &keys, &args).await {
            Ok(answer) => answer,
            // Another server has the key now.
            Err(error) if has_moved(&error) => return Ok(()),
            Err(error) => return Err(error),
        };
        let (_now, stand) = reply::extended(&answer, keys.len())?;
        for (lease, stands) in some.iter().zip(stand) {
            match stands {
                // The lease was released during this call, which may have arrived later and restored it.
                Ok(Extension::Extended) if !self.process.leases.has(lease.id) => {
                    self.take_back(connection, lease);
                }
                Ok(Extension::Extended) => {}
                // Another lease has taken its place, or it could not be restored.
                Ok(Extension::Lost) | Err(_) => self.lose(lease.id),
            }
        }
        self.process.leases.are_there(epoch, some);
        epoch.restate(some.len());
        Ok(())
    }

    /// Releases a lease that nobody holds, after its own release was answered.
    fn take_back(&self, connection: &Connection, lease: &Restated) {
        let (runtime, connection) = (self.runtime.clone(), connection.clone());
        let (key, id) = (lease.key.clone(), [&lease.id.expose_hex(), " leave "].concat());
        self.runtime.spawn(Box::pin(async move {
            runtime.sleep(AFTER_ITS_RELEASE).await;
            let epoch = connection.epoch();
            let mark_and_quarantine = [epoch.mark(), " ", &epoch.quarantine_arg()].concat();
            let args = [id.as_bytes(), mark_and_quarantine.as_bytes()];
            if let Err(error) = connection.run(Op::Release, &[key], &args).await {
                tracing::debug!(%error, "a lease that nobody holds ends with its ttl");
            }
        }));
    }

    /// Removes a lost lease, and notifies its holder.
    fn lose(&self, id: LeaseId) {
        self.process.leases.lost(id);
        self.process.revocations.notify_revoked(id);
    }
}

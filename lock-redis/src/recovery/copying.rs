//! Completes what this process remembers of the others: the pieces of their manifests, and what was
//! revoked.

use std::time::Duration;

use leasehold::{LeaseId, Result};

use super::{
    memory::Memory,
    registration::{Call, Registration},
};
use crate::{connection::Connection, reply, scripts::Op, timing::PUBLISHED_AHEAD};

impl Registration {
    /// Reads what the last heartbeat has shown to be new. Other calls get their turn in between.
    pub(super) async fn complete_copies(&self, connection: &Connection) -> Result<()> {
        while self.copy_what_is_new(connection, &mut *self.lock_memory().await?).await? {}
        Ok(())
    }

    /// Reads some of it. Returns whether there may be more.
    pub(super) async fn copy_what_is_new(
        &self,
        connection: &Connection,
        memory: &mut Memory,
    ) -> Result<bool> {
        let names = memory.copies.incomplete();
        let lacks = !names.is_empty() || memory.revoked.has_unread();
        Ok(lacks && self.copy(connection, memory, &names).await?)
    }

    /// One call of `pieces.lua`, for the manifests of these processes. Returns whether any piece
    /// came.
    pub(super) async fn copy(
        &self,
        connection: &Connection,
        memory: &mut Memory,
        names: &[String],
    ) -> Result<bool> {
        let mut args = vec![memory.revoked.last_read.clone()];
        for name in names {
            let last = memory.copies.last_piece(name);
            args.extend([name.clone(), last.to_string()]);
        }
        let args: Vec<_> = args.iter().map(String::as_bytes).collect();
        let keys = [self.keyspace().manifests(), self.keyspace().lasting()];
        let read = reply::pieces(&connection.run(Op::ReadPieces, &keys, &args).await?)?;
        let any = read.manifests.iter().any(|(_, _, pieces)| !pieces.is_empty());
        for (name, (manifest, first, pieces)) in names.iter().zip(read.manifests) {
            memory.copies.add(name, manifest, first, pieces);
        }
        for (id, ends) in read.revoked {
            let (lease, until) = (LeaseId::from_hex(&id), memory.local(ends));
            // Its holder has missed the message.
            if memory.revoked.add(id, until)
                && let Some(lease) = lease.filter(|id| self.process.leases.is_held(*id))
            {
                self.process.lose(lease);
            }
        }
        memory.revoked.last_there.clone_from(&read.last_revocation);
        memory.revoked.last_read = read.last_revocation;
        Ok(any)
    }

    /// Lists leases that this process has revoked, and that would have lasted for `left`. The
    /// manifests of dead holders name them until then, and would bring them back after a restart.
    pub(crate) async fn list_revoked(
        &self,
        connection: &Connection,
        ids: &[LeaseId],
        left: Duration,
    ) -> Result<()> {
        if !self.publishes_manifest || ids.is_empty() {
            return Ok(());
        }
        let mut memory = self.lock_memory().await?;
        let until = self.runtime.now() + left + PUBLISHED_AHEAD + self.margin;
        ids.iter().for_each(|id| memory.revoked.add_own(id.expose_hex(), until));
        self.call_or_reclaim(connection, &mut memory, Call::Update).await
    }
}

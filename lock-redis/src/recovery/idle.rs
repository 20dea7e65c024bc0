//! A process that holds nothing sends no heartbeats to a server without replicas.
//!
//! The server does not list it, and lists it again with its next acquire. It only reads the list of
//! the others and their manifests, so that it can still bring them back if the server loses its
//! data.

use std::{sync::atomic::Ordering, time::Duration};

use leasehold::Result;

use super::{memory::Memory, registration::Registration};
use crate::{connection::Connection, error::unexpected_reply, reply};

/// How often an idle process checks that the server has not been flushed.
const CHECK_EPOCH: Duration = Duration::from_secs(20);
/// How often it sends a whole heartbeat anyway, which tells it the server's time and its replicas.
const CALL_ANYWAY: Duration = Duration::from_secs(300);
/// Up to this many listed processes, reading their manifests takes fewer commands than a heartbeat.
const FEW: usize = 16;

impl Registration {
    /// Whether this process has nothing to tell the server.
    pub(crate) fn is_idle(&self) -> bool {
        let epoch = self.epoch();
        self.unlisted.load(Ordering::SeqCst)
            && epoch.is_settled()
            && !epoch.is_over()
            && !self.process.leases.has_any(self.number, self.runtime.now())
    }

    /// Reads the list in place of a heartbeat. False if a heartbeat is needed after all.
    pub(super) async fn read_list(
        &self,
        connection: &Connection,
        memory: &mut Memory,
    ) -> Result<bool> {
        let (sent, keyspace) = (self.runtime.now(), self.keyspace());
        if !self.is_idle()
            || sent.since(memory.last_listed()) >= CALL_ANYWAY
            || memory.has_another_list(&keyspace.life())
            || memory.revoked.has_unsent()
            || (memory.copies.count() > FEW && memory.copies.are_due(sent))
        {
            return Ok(false);
        }
        let mut others = None;
        if memory.copies.are_due(sent) {
            let mut read = redis::cmd("ZRANGEBYSCORE");
            read.arg(keyspace.here()).arg(memory.latest(sent)).arg("(inf").arg("WITHSCORES");
            let answer = connection.command(&read).await?;
            let listed = redis::from_redis_value_ref::<Vec<(String, u64)>>(&answer);
            others = Some(listed.map_err(|_other| unexpected_reply(&answer))?);
        }
        // A process that is gone before its time has signed off, or the server was flushed.
        let one_is_gone =
            others.as_ref().is_some_and(|listed| memory.copies.know_more(listed, sent));
        let has_news = memory.epoch_checked.as_nanos() <= self.announced.load(Ordering::SeqCst);
        if one_is_gone || has_news || sent.since(memory.epoch_checked) >= CHECK_EPOCH {
            let life = connection.command(redis::cmd("GET").arg(keyspace.life())).await?;
            if !memory.is_epoch(reply::text(&life).unwrap_or_default()) {
                return Ok(false);
            }
            memory.epoch_checked = sent;
        }
        let Some(others) = others else { return Ok(true) };
        if others.len() > FEW {
            return Ok(false);
        }
        let names: Vec<_> = others.iter().map(|(name, _)| name.clone()).collect();
        if !names.is_empty() {
            self.copy(connection, memory, &names).await?;
        }
        let listed = others.into_iter().map(|(name, ends)| {
            let manifest = memory.copies.manifest(&name).to_owned();
            (name, ends, manifest)
        });
        let listed = listed.collect();
        self.remember(memory, listed, sent);
        Ok(true)
    }
}

//! Turns an exclusive lease into a shared one, or gives back some of a lease's permits.

use std::sync::Arc;

use leasehold::{Downgrade, Effect, LeaseId, LockKey, Result};

use super::core::Core;
use crate::{
    connection::Epoch,
    node::{Link, RetryPolicy},
    recovery::{Intent, Outcome, Verdict},
    reply,
    scripts::Op,
};

/// What a lease keeps in a downgrade.
#[derive(Clone, Copy)]
pub(crate) enum DowngradeTo {
    /// An exclusive lease becomes a read lock.
    Shared,
    /// A shared lease keeps this many permits.
    Permits(u32),
}

impl DowngradeTo {
    fn permits(self) -> Option<u32> {
        match self {
            Self::Shared => None,
            Self::Permits(permits) => Some(permits),
        }
    }
}

impl Core {
    pub(crate) async fn downgrade(
        &self,
        key: &LockKey,
        id: LeaseId,
        target: DowngradeTo,
    ) -> Result<Downgrade> {
        let call = DowngradeCall { core: self, records: [self.keyspace.record(key)], id, target };

        // Reduce the lease in recovery's table first. Others may get the freed permits as soon as
        // the call is sent, so a reclaim must no longer restore them.
        let undo_reduction = self.process.narrow(id, target.permits());

        let attempt = |link| call.attempt(link);
        match self.nodes.call(key, &call.records[0], RetryPolicy::UntilTimeout, attempt).await {
            Ok(response) => Ok(response.value),
            // The server may have restarted, and recovery may have reclaimed the reduced lease. So
            // the downgrade may have taken effect even if the script never ran.
            Err(error) if error.is_retryable() => Err(error.with_effect(Effect::Unknown)),
            Err(error) => {
                undo_reduction();
                Err(error)
            }
        }
    }
}

/// The parameters that all attempts of one downgrade share.
struct DowngradeCall<'a> {
    core: &'a Core,
    records: [String; 1],
    id: LeaseId,
    target: DowngradeTo,
}

impl DowngradeCall<'_> {
    /// Sends the downgrade once recovery admits it, and lets recovery validate the response.
    async fn attempt(&self, link: Link) -> Result<Downgrade> {
        let intent = match self.target {
            // Recovery needs the id, because the manifest may still list the lease as exclusive.
            DowngradeTo::Shared => Intent::Downgrade(self.id),
            DowngradeTo::Permits(_) => Intent::Change,
        };
        let send = |epoch| self.send(&link, epoch);
        let (downgrade, verdict) = link.perform(intent, send).await?;
        // Recovery declares a lease lost if it was reclaimed too late, whatever the script says.
        Ok(if matches!(verdict, Verdict::Lost(_)) { Downgrade::Lost } else { downgrade })
    }

    /// Calls `downgrade.lua`.
    async fn send(&self, link: &Link, epoch: Arc<Epoch>) -> Result<(Downgrade, Outcome)> {
        let id_hex = self.id.expose_hex();
        // The script takes an empty argument for `DowngradeTo::Shared`.
        let permits = self.target.permits().map(|permits| permits.to_string()).unwrap_or_default();
        let quarantine = epoch.quarantine_arg();
        let args = [&id_hex, epoch.id(), &quarantine, &permits, &self.core.process.channel];
        let args = args.map(str::as_bytes);

        let sent = self.core.runtime.now();
        let value = link.queue().script(Op::Downgrade, &self.records, &args).await?;
        let reply = reply::downgraded(&value)?;
        link.compare_clocks(sent, reply.now);

        let downgrade = reply.result?;
        let is_missing = downgrade == Downgrade::Lost;
        Ok((downgrade, Outcome::Downgraded { id: self.id, is_missing }))
    }
}

//! Turns an exclusive lease into a shared one, or gives back some of a lease's permits.

use leasehold::{Downgrade, Effect, LeaseId, LockKey, Result};

use super::core::Core;
use crate::{
    node::RetryPolicy,
    recovery::{Intent, Outcome, Verdict},
    reply,
    scripts::Op,
};

impl Core {
    /// Reduces a shared lease to this number of permits. Without a number, turns an exclusive lease
    /// into a shared one.
    pub(crate) async fn downgrade(
        &self,
        key: &LockKey,
        id: LeaseId,
        permits: Option<u32>,
    ) -> Result<Downgrade> {
        let hex = &id.expose_hex();
        let record = &[self.keyspace.record(key)];
        let kept = &permits.map(|permits| permits.to_string()).unwrap_or_default();

        // Narrow the lease in the table first, because others may get the freed permits as soon as
        // the call is sent.
        let undo = self.process.narrow(id, permits);
        let intent = if permits.is_none() { Intent::Downgrade(id) } else { Intent::Change };

        let downgrading =
            self.nodes.call(key, &record[0], RetryPolicy::UntilTimeout, |link| async move {
                let link = &link;
                link.perform(intent, |epoch| async move {
                    let quarantine = epoch.quarantine_arg();
                    let sent = self.runtime.now();
                    let args = [hex, epoch.id(), &quarantine, kept, &self.process.channel];
                    let args = args.map(str::as_bytes);
                    let value = link.queue().script(Op::Downgrade, record, &args).await?;

                    let (now, downgraded) = reply::downgraded(&value)?;
                    link.compare_clocks(sent, now);
                    let downgraded = downgraded?;
                    let is_missing = downgraded == Downgrade::Lost;
                    Ok((downgraded, Outcome::Downgraded { id, is_missing }))
                })
                .await
            });

        match downgrading.await.map(|response| response.value) {
            Ok((_, Verdict::Lost(_))) => Ok(Downgrade::Lost),
            Ok((downgraded, _)) => Ok(downgraded),
            // Even if this call did nothing, this process may have stored the lease with its new
            // permits, after a restart of the server.
            Err(error) if error.is_retryable() => Err(error.with_effect(Effect::Unknown)),
            Err(error) => {
                undo();
                Err(error)
            }
        }
    }
}

//! Ends leases without their holders' consent, and notifies those holders.

use std::time::Duration;

use leasehold::{__internal::QueryResponse as _, FencingToken, LockKey, Result, Revoked};

use super::core::Core;
use crate::{
    node::RetryPolicy,
    recovery::{Intent, Outcome},
    reply,
    scripts::Op,
};

impl Core {
    /// Revokes the lease with this token, or else all leases of the key.
    pub(crate) async fn revoke(
        &self,
        key: &LockKey,
        token: Option<FencingToken>,
    ) -> Result<Revoked> {
        let record = &[self.keyspace.record(key)];
        let channel = &self.keyspace.revocations();
        let token = &token.map(|token| token.get().to_string()).unwrap_or_default();

        // This is never retried. A duplicate would revoke the next holder's lease, or with a token
        // deny the first call's effect.
        let call = self.nodes.call(key, &record[0], RetryPolicy::Never, |link| async move {
            let link = &link;
            let revoking = link.perform(Intent::Revoke, |epoch| async move {
                let quarantine = epoch.quarantine_arg();
                let args = [epoch.id(), &quarantine, channel, token].map(str::as_bytes);
                let value = link.queue().script(Op::Revoke, record, &args).await?;
                let (value, epoch_state) = link.split_query(&value)?;
                let (ids, left) = reply::revoked(value)?;

                // Notifies the holders in this process. Others receive a message from the server.
                ids.iter().for_each(|id| self.process.revoked(*id, Some(key)));
                Ok(((Revoked { leases: ids.len() }, epoch_state), Outcome::Revoked(ids, left)))
            });
            let ((revoked, epoch_state), _) = revoking.await?;
            if revoked.leases == 0 {
                return link.check_response(revoked, epoch_state).await;
            }

            // Leases were revoked, so an error of this check must not be returned: it would report
            // no effect, and could cause a retry. It counts as a quarantine that is about to end.
            let quarantine = link.quarantine(epoch_state).await;
            revoked.given(quarantine.unwrap_or(Duration::from_millis(1)))
        });
        Ok(call.await?.value)
    }
}

//! Ends leases without their holders' consent, and notifies those holders.

use std::{sync::Arc, time::Duration};

use leasehold::{__internal::QueryResponse as _, FencingToken, LockKey, Result, Revoked};

use super::core::Core;
use crate::{
    connection::Epoch,
    node::{EpochState, Link, RetryPolicy},
    recovery::{Intent, Outcome},
    reply::{self, RevokeReply},
    scripts::Op,
};

/// The remaining time that is reported if a quarantine's end can't be read.
const ASSUMED_QUARANTINE: Duration = Duration::from_millis(1);

impl Core {
    /// Revokes the lease with this token. Without a token, revokes all leases of the key.
    pub(crate) async fn revoke(
        &self,
        key: &LockKey,
        token: Option<FencingToken>,
    ) -> Result<Revoked> {
        let call = RevokeCall { core: self, key, records: [self.keyspace.record(key)], token };
        let attempt = |link| call.attempt(link);

        // There is no retry. Without a token, a duplicate could revoke the next holder's lease.
        // With one, it would wrongly report that nothing was revoked.
        Ok(self.nodes.call(key, &call.records[0], RetryPolicy::Never, attempt).await?.value)
    }
}

/// The parameters of one revocation.
struct RevokeCall<'a> {
    core: &'a Core,
    key: &'a LockKey,
    records: [String; 1],
    token: Option<FencingToken>,
}

/// What the script has revoked, and whether the server was in quarantine at the time.
struct RevokeResponse {
    revoked: Revoked,
    epoch_state: EpochState,
}

impl RevokeCall<'_> {
    /// Revokes on this connection. During a quarantine the result is an error, because the key may
    /// have more leases that the server has not got back yet.
    async fn attempt(&self, link: Link) -> Result<Revoked> {
        let send = |epoch| self.send(&link, epoch);
        let (response, _verdict) = link.perform(Intent::Revoke, send).await?;
        let RevokeResponse { revoked, epoch_state } = response;

        match link.ask_remaining_quarantine(epoch_state).await {
            Ok(remaining) => revoked.given(remaining),
            Err(read_error) if revoked.leases == 0 => Err(read_error),
            // A failed read claims that the call had no effect, although leases were revoked. The
            // caller might then retry, so report the quarantine instead.
            Err(_read_error) => revoked.given(ASSUMED_QUARANTINE),
        }
    }

    /// Calls `revoke.lua`.
    async fn send(&self, link: &Link, epoch: Arc<Epoch>) -> Result<(RevokeResponse, Outcome)> {
        let channel = self.core.keyspace.revocations();
        // The script takes an empty token for all leases.
        let token = self.token.map(|token| token.get().to_string()).unwrap_or_default();
        let quarantine = epoch.quarantine_arg();
        let args = [epoch.id(), &quarantine, &channel, &token].map(str::as_bytes);

        let value = link.queue().script(Op::Revoke, &self.records, &args).await?;
        let (value, epoch_state) = link.split_query(&value)?;
        let RevokeReply { ids, remaining } = reply::revoked(value)?;

        // Notify the holders in this process. Others receive a message from the server.
        for id in &ids {
            self.core.process.revoked(*id, Some(self.key));
        }
        let response = RevokeResponse { revoked: Revoked { leases: ids.len() }, epoch_state };
        Ok((response, Outcome::Revoked(ids, remaining)))
    }
}

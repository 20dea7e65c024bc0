//! Extends leases that use the same connection, in one script call.
//!
//! [`Core::extend`] is for a single lease, and `batch` calls [`Core::extend_all`] for each of its
//! chunks.

use leasehold::{Extension, LeaseId, LockKey, Result, Timestamp, Ttl, backend::ExtendRequest};

use super::core::Core;
use crate::{
    error::RetryCause,
    node::{Link, RetryPolicy},
    recovery::{Intent, Outcome, SHORT_QUARANTINE, Verdict},
    reply::{self, BatchReply},
    scripts::Op,
};

impl Core {
    pub(crate) async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.check_ttl(ttl)?;
        let leases = [ExtendRequest { key: key.clone(), id, ttl }];
        let extended = self.extend_all(&leases, RetryPolicy::UntilTimeout).await?;
        // There is always one result per lease, so the fallback is never used.
        extended.into_iter().next().unwrap_or(Ok(Extension::Lost))
    }

    /// Extends these leases, and returns a result for each, in their order.
    ///
    /// At the very start of a new epoch, a server extends no lease. This method waits for that
    /// pause to end, and tries again.
    pub(crate) async fn extend_all(
        &self,
        leases: &[ExtendRequest],
        retry_policy: RetryPolicy,
    ) -> Result<Vec<Result<Extension>>> {
        let Some(first) = leases.first() else {
            return Ok(Vec::new());
        };
        let records: &Vec<_> =
            &leases.iter().map(|lease| self.keyspace.record(&lease.key)).collect();

        // How long to wait for the pause.
        let until = match retry_policy {
            RetryPolicy::Until(until) => until,
            // Long enough for the usual quarantine after a restart.
            _ => self.runtime.now() + self.response_timeout.max(SHORT_QUARANTINE),
        };

        loop {
            let attempt = |link| self.extend_on(link, leases, records);
            // All leases use the same connection, so the first one selects it.
            let result = self.nodes.call(&first.key, &records[0], retry_policy, attempt).await;
            let error = match result {
                Ok(response) => return Ok(response.value),
                Err(error) => error,
            };

            let may_retry = RetryCause::TooEarly.is_cause_of(&error)
                && self.wait_to_extend(&records[0], until).await;
            if !may_retry {
                return Err(error);
            }
        }
    }

    /// Waits until the server of this record extends leases. Returns whether it does so by `until`.
    async fn wait_to_extend(&self, record: &str, until: Timestamp) -> bool {
        let registration =
            self.nodes.owner_of(record).and_then(|node| node.registration().cloned());
        let Some(registration) = registration else { return false };
        registration.wait_to_extend(until).await
    }

    /// Sends the extensions once recovery admits them, and lets recovery validate the response.
    async fn extend_on(
        &self,
        link: Link,
        leases: &[ExtendRequest],
        records: &[String],
    ) -> Result<Vec<Result<Extension>>> {
        let send = |_epoch| self.send_extend(&link, leases, records);
        let (mut results, verdict) = link.perform(Intent::Extend, send).await?;

        // Recovery declares a lease lost if it was reclaimed too late, whatever the script says.
        if let Verdict::Lost(lost_ids) = verdict {
            for (result, lease) in results.iter_mut().zip(leases) {
                if lost_ids.contains(&lease.id) {
                    *result = Ok(Extension::Lost);
                }
            }
        }
        Ok(results)
    }

    /// Calls `extend.lua`. Returns the result for each lease, and what they mean for recovery.
    async fn send_extend(
        &self,
        link: &Link,
        leases: &[ExtendRequest],
        records: &[String],
    ) -> Result<(Vec<Result<Extension>>, Outcome)> {
        let ids_and_ttls: Vec<_> = leases
            .iter()
            .flat_map(|lease| [lease.id.expose_hex(), lease.ttl.as_micros().to_string()])
            .collect();
        let args: Vec<_> = ids_and_ttls.iter().map(String::as_bytes).collect();

        let sent = self.runtime.now();
        let value = link.queue().script(Op::Extend, records, &args).await?;
        let BatchReply { now, results } = reply::extended(&value, records.len())?;
        link.compare_clocks(sent, now);

        let outcome = outcome(leases, &results, sent);
        Ok((results, outcome))
    }
}

/// Sorts the leases of a renewal into those that the server has extended and those that it lacks.
fn outcome(leases: &[ExtendRequest], results: &[Result<Extension>], sent: Timestamp) -> Outcome {
    let mut extended = Vec::new();
    let mut missing = Vec::new();
    for (lease, result) in leases.iter().zip(results) {
        match result {
            Ok(Extension::Extended) => extended.push((lease.id, lease.ttl)),
            Ok(Extension::Lost) => missing.push(lease.id),
            Err(_) => {}
        }
    }
    Outcome::Extended { sent, extended, missing }
}

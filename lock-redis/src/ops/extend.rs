//! Extends leases that use the same connection, in one script.

use leasehold::{Extension, LeaseId, LockKey, Result, Timestamp, Ttl, backend::ExtendRequest};

use super::core::Core;
use crate::{
    error::RetryCause,
    node::{Link, RetryPolicy},
    recovery::{Intent, Outcome, SHORT_QUARANTINE, Verdict},
    reply,
    scripts::Op,
};

impl Core {
    pub(crate) async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.check_ttl(ttl)?;
        let leases = [ExtendRequest { key: key.clone(), id, ttl }];
        let extended = self.extend_all(&leases, RetryPolicy::UntilTimeout).await?;
        extended.into_iter().next().unwrap_or(Ok(Extension::Lost))
    }

    /// Extends these leases, and returns the results in their order. If a new epoch extends no
    /// lease yet, this waits and tries again.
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

        let until = match retry_policy {
            RetryPolicy::Until(until) => until,
            // Long enough for the usual quarantine after a restart.
            _ => self.runtime.now() + self.response_timeout.max(SHORT_QUARANTINE),
        };

        loop {
            let extending =
                self.nodes.call(&first.key, &records[0], retry_policy, |link| async move {
                    self.extend_on(&link, leases, records).await
                });
            match extending.await {
                Err(error)
                    if RetryCause::TooEarly.is_cause_of(&error)
                        && self.wait_to_extend(&records[0], until).await => {}
                extended => return extended.map(|response| response.value),
            }
        }
    }

    /// Waits until the server of this record extends leases. False if that is not before `until`.
    async fn wait_to_extend(&self, record: &str, until: Timestamp) -> bool {
        let registration =
            self.nodes.owner_of(record).and_then(|node| node.registration().cloned());
        let Some(registration) = registration else { return false };
        registration.wait_to_extend(until).await
    }

    /// One call of `extend.lua`.
    async fn extend_on(
        &self,
        link: &Link,
        leases: &[ExtendRequest],
        records: &[String],
    ) -> Result<Vec<Result<Extension>>> {
        let extending = link.perform(Intent::Extend, |_epoch| async move {
            let args = leases
                .iter()
                .flat_map(|lease| [lease.id.expose_hex(), lease.ttl.as_micros().to_string()]);
            let args: Vec<_> = args.collect();
            let args: Vec<_> = args.iter().map(String::as_bytes).collect();

            let sent = self.runtime.now();
            let value = link.queue().script(Op::Extend, records, &args).await?;
            let (now, results) = reply::extended(&value, records.len())?;
            link.compare_clocks(sent, now);

            let outcome = outcome(leases, &results, sent);
            Ok((results, outcome))
        });

        let (mut results, verdict) = extending.await?;
        if let Verdict::Lost(lost) = verdict {
            let each = results.iter_mut().zip(leases).filter(|(_, lease)| lost.contains(&lease.id));
            each.for_each(|(result, _)| *result = Ok(Extension::Lost));
        }
        Ok(results)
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

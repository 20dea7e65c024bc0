//! Reads the leases and waiters of the keys that a listing has found on one server.
//!
//! `summary.lua` reads the keys in batches, which is enough for most of them. Only a key with
//! shared leases or waiters also needs a call of `inspect.lua`.

use std::collections::BTreeSet;

use futures::{StreamExt as _, stream};
use leasehold::{Error, ErrorKind, KeyState, ListedKey, LockKey, Result, observe};

use super::{
    core::Core,
    summary::{Totals, summarize_all},
};
use crate::{
    error::has_moved,
    node::{EpochState, Link},
    reply,
    scripts::Op,
};

/// How many keys one call of `summary.lua` reads.
const SUMMARY_BATCH_SIZE: usize = 256;
/// How many calls of `inspect.lua` run at the same time.
const INSPECT_CONCURRENCY: usize = 64;

/// What the summary of a key has revealed.
enum Summarized {
    Complete(KeyState),
    /// The key has shared leases or waiters, which a summary only counts.
    NeedsInspection,
    Failed(Error),
}

impl Summarized {
    fn new(totals: Result<Totals>) -> Self {
        match totals {
            Ok(totals) => {
                totals.into_complete_state().map_or(Self::NeedsInspection, Self::Complete)
            }
            Err(error) => Self::Failed(error),
        }
    }

    fn is_unused(&self) -> bool {
        matches!(self, Self::Complete(state) if !state.is_in_use())
    }
}

/// The state of a key, and whether the server was in quarantine when it was inspected.
struct Inspected {
    state: KeyState,
    epoch_state: EpochState,
}

impl Inspected {
    /// For a state that adds no quarantine to the page, because its reader has dealt with that.
    fn without_quarantine(state: KeyState) -> Self {
        Self { state, epoch_state: EpochState::Open }
    }
}

/// Reads these keys, and omits those without holders or waiters.
///
/// If any script runs during a quarantine, the page may lack leases. So this also updates
/// `epoch_state` to the maximum that a script reports, which is the longest quarantine.
pub(super) async fn read_states(
    core: &Core,
    link: &Link,
    keys: BTreeSet<LockKey>,
    epoch_state: &mut EpochState,
) -> Result<Vec<ListedKey>> {
    if keys.is_empty() {
        // An empty page could come from a replica with old data, which serves `SCAN` but rejects
        // scripts. So run a script on an unused Redis key, to prove that this is a primary.
        let inspected = inspect(link, link.keyspace().probe()).await?;
        *epoch_state = inspected.epoch_state.max(*epoch_state);
    }

    let mut keys = keys.into_iter().peekable();
    let mut listed = Vec::new();
    while keys.peek().is_some() {
        let batch: Vec<_> = keys.by_ref().take(SUMMARY_BATCH_SIZE).collect();
        let records: Vec<_> = batch.iter().map(|key| core.keyspace.record(key)).collect();
        let summaries = summarize(link, &records, epoch_state).await?;

        let mut reads = Vec::new();
        for ((key, record), summarized) in batch.into_iter().zip(records).zip(summaries) {
            if !summarized.is_unused() {
                reads.push(complete_state(core, link.clone(), key, record, summarized));
            }
        }

        let mut reads = stream::iter(reads).buffered(INSPECT_CONCURRENCY);
        while let Some((key, result)) = reads.next().await {
            match result {
                Ok(inspected) => {
                    *epoch_state = inspected.epoch_state.max(*epoch_state);
                    if inspected.state.is_in_use() {
                        listed.push(ListedKey { key, state: inspected.state });
                    }
                }
                // Another program's key can look like a lock record, and must not fail the listing.
                Err(error) if error.kind() == ErrorKind::Foreign => {
                    observe::debug!(%key, "a value at a lock's place is not Leasehold's");
                }
                Err(error) => return Err(error.with_key(&key)),
            }
        }
    }
    Ok(listed)
}

/// Summarizes a batch of records, and updates `epoch_state` as [`read_states`] describes.
async fn summarize(
    link: &Link,
    records: &[String],
    epoch_state: &mut EpochState,
) -> Result<Vec<Summarized>> {
    match summarize_all(link, records).await {
        Ok(summaries) => {
            *epoch_state = summaries.epoch_state.max(*epoch_state);
            Ok(summaries.per_key.into_iter().map(Summarized::new).collect())
        }
        // A Cluster slot has moved to another server. That must not fail the listing, so pass the
        // error to `complete_state`, which reads each key from its current server.
        Err(error) if has_moved(&error) => {
            Ok(records.iter().map(|_| Summarized::Failed(error.clone())).collect())
        }
        Err(error) => Err(error),
    }
}

/// Returns the key with its whole state, and inspects it if its summary is not enough.
async fn complete_state(
    core: &Core,
    link: Link,
    key: LockKey,
    record: String,
    summarized: Summarized,
) -> (LockKey, Result<Inspected>) {
    let mut result = match summarized {
        // `summarize` has recorded any quarantine.
        Summarized::Complete(state) => Ok(Inspected::without_quarantine(state)),
        Summarized::NeedsInspection => inspect(&link, record).await,
        Summarized::Failed(error) => Err(error),
    };
    if result.as_ref().is_err_and(has_moved) {
        // `Core::inspect` follows the key to its new server, and checks for a quarantine there.
        result = core.inspect(&key).await.map(Inspected::without_quarantine);
    }
    (key, result)
}

async fn inspect(link: &Link, record: String) -> Result<Inspected> {
    let value = link.run(Op::Inspect, &[record], &[]).await?;
    let (value, epoch_state) = link.split_query(&value)?;
    Ok(Inspected { state: reply::inspected(value)?, epoch_state })
}

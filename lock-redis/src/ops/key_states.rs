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
    /// The key's Cluster slot has moved to another server.
    Moved,
    Failed(Error),
}

impl Summarized {
    fn new(totals: Result<Totals>) -> Self {
        match totals {
            Ok(totals) => {
                totals.into_complete_state().map_or(Self::NeedsInspection, Self::Complete)
            }
            Err(error) if has_moved(&error) => Self::Moved,
            Err(error) => Self::Failed(error),
        }
    }

    fn is_unused(&self) -> bool {
        matches!(self, Self::Complete(state) if !state.is_in_use())
    }
}

/// The state of one key.
struct Inspected {
    state: KeyState,
    /// What `inspect.lua` has reported on the listing's connection, if it ran there.
    epoch_state: Option<EpochState>,
}

/// The keys in use on one page of a listing.
pub(super) struct Page {
    pub(super) keys: Vec<ListedKey>,
    /// The longest quarantine that a script has reported. During one, the page may lack leases.
    pub(super) epoch_state: EpochState,
}

impl Page {
    fn note_epoch_state(&mut self, reported: EpochState) {
        self.epoch_state = self.epoch_state.max(reported);
    }

    fn add(&mut self, key: LockKey, Inspected { state, epoch_state }: Inspected) {
        if let Some(reported) = epoch_state {
            self.note_epoch_state(reported);
        }
        if state.is_in_use() {
            self.keys.push(ListedKey { key, state });
        }
    }
}

/// Reads these keys, and omits those without holders or waiters.
pub(super) async fn read_states(core: &Core, link: &Link, keys: BTreeSet<LockKey>) -> Result<Page> {
    if keys.is_empty() {
        // An empty page could come from a replica with old data, which serves `SCAN` but rejects
        // scripts. So run a script on an unused Redis key, to prove that this is a primary.
        let (_unused, epoch_state) = inspect(link, link.keyspace().probe()).await?;
        return Ok(Page { keys: Vec::new(), epoch_state });
    }

    let mut page = Page { keys: Vec::new(), epoch_state: EpochState::Open };
    let mut keys = keys.into_iter().peekable();
    while keys.peek().is_some() {
        let batch: Vec<_> = keys.by_ref().take(SUMMARY_BATCH_SIZE).collect();
        let records: Vec<_> = batch.iter().map(|key| core.keyspace.record(key)).collect();
        let summaries: Vec<_> = match summarize_all(link, &records).await {
            Ok(summaries) => {
                page.note_epoch_state(summaries.epoch_state);
                summaries.per_key.into_iter().map(Summarized::new).collect()
            }
            Err(error) if has_moved(&error) => records.iter().map(|_| Summarized::Moved).collect(),
            Err(error) => return Err(error),
        };

        let mut reads = Vec::new();
        for ((key, record), summarized) in batch.into_iter().zip(records).zip(summaries) {
            if !summarized.is_unused() {
                reads.push(complete_state(core, link.clone(), key, record, summarized));
            }
        }

        let mut reads = stream::iter(reads).buffered(INSPECT_CONCURRENCY);
        while let Some((key, result)) = reads.next().await {
            match result {
                Ok(inspected) => page.add(key, inspected),
                // Another program's key can look like a lock record, and must not fail the listing.
                Err(error) if error.kind() == ErrorKind::Foreign => {
                    observe::debug!(%key, "a value at a lock's place is not Leasehold's");
                }
                Err(error) => return Err(error.with_key(&key)),
            }
        }
    }
    Ok(page)
}

/// Returns the key with its whole state, and inspects it if its summary is not enough.
async fn complete_state(
    core: &Core,
    link: Link,
    key: LockKey,
    record: String,
    summarized: Summarized,
) -> (LockKey, Result<Inspected>) {
    let result = match summarized {
        Summarized::Complete(state) => Ok(Inspected { state, epoch_state: None }),
        Summarized::NeedsInspection => match inspect(&link, record).await {
            Ok((state, epoch_state)) => Ok(Inspected { state, epoch_state: Some(epoch_state) }),
            Err(error) if has_moved(&error) => inspect_moved(core, &key).await,
            Err(error) => Err(error),
        },
        Summarized::Moved => inspect_moved(core, &key).await,
        Summarized::Failed(error) => Err(error),
    };
    (key, result)
}

/// Follows a key to its new server. `Core::inspect` deals with a quarantine there.
async fn inspect_moved(core: &Core, key: &LockKey) -> Result<Inspected> {
    Ok(Inspected { state: core.inspect(key).await?, epoch_state: None })
}

async fn inspect(link: &Link, record: String) -> Result<(KeyState, EpochState)> {
    let value = link.run(Op::Inspect, &[record], &[]).await?;
    let (value, epoch_state) = link.split_query(&value)?;
    Ok((reply::inspected(value)?, epoch_state))
}

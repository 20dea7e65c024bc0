//! Acquires several keys one at a time, in sorted order.
//!
//! A request waits for a key only while it holds no later one, so two requests never wait for each
//! other. It keeps the earlier keys for as long as the awaited key changes hands, as nested locks
//! do. Behind a long holder it releases them, but keeps its place in the queue. When its turn
//! comes, it takes them back without waiting, or starts again from the first key.

use std::{pin::pin, slice, time::Duration};

use futures::future::{Either, select};

use super::partial_set::PartialSet;
use crate::{
    Error, Guard, LockKey, LockRequest, Mode, Result, Runtime, Timestamp,
    backend::AcquireRequest,
    locker::{Attempt, MultiKeyRequest},
    time::timeout_at,
};

/// The age at which a lease first counts as a long hold. Each restart doubles it, so that a request
/// also completes if all holders of its keys are slow.
const LONG_HOLD: Duration = Duration::from_secs(2);

/// The longest time between two checks of a holder's age, unless that age is known to be too low.
/// The interval grows with the wait, so that a long queue causes few checks.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Waits for each key in turn until `deadline`, and renews the leases that it already has. If this
/// future is dropped, so are their guards. If it fails, it has released them before.
///
/// If the backend `is_atomic` for these keys, those that it won't wait for take one request.
pub(super) async fn acquire_in_order(
    mut request: MultiKeyRequest,
    deadline: Timestamp,
    is_atomic: bool,
) -> Result<Vec<Guard>> {
    let keys = sorted_keys(&request)?;
    let mut wait = OrderedWait {
        kept: PartialSet::new(&mut request),
        runtime: request.runtime().clone(),
        template: request.map_target(|_| Ok(())),
        deadline,
        long_hold: LONG_HOLD,
        keys_per_try: if is_atomic { keys.len() } else { 1 },
    };

    loop {
        match wait.acquire_each(&keys).await {
            Ok(Pass::Complete) => return Ok(wait.kept.into_guards()),
            Ok(Pass::Incomplete) => wait.kept.release().await,
            Err(error) => return wait.kept.roll_back(Err(error)).await,
        }
        wait.long_hold = wait.long_hold.saturating_mul(2);
    }
}

/// Tries each key in turn, until one is held by somebody else. Returns no guard in that case.
pub(super) async fn try_in_order(mut request: MultiKeyRequest) -> Result<Vec<Guard>> {
    let keys = sorted_keys(&request)?;
    let mut kept = PartialSet::new(&mut request);
    let template = request.map_target(|_| Ok(()));

    for key in keys {
        match kept.renewing(template.clone().map_target(|_| Ok(key)).try_acquire()).await {
            Ok(Some(guard)) => kept.push(guard),
            Ok(None) => return kept.roll_back(Ok(Vec::new())).await,
            Err(error) => return kept.roll_back(Err(error)).await,
        }
    }

    match kept.confirm().await {
        Ok(()) => Ok(kept.into_guards()),
        Err(error) => kept.roll_back(Err(error)).await,
    }
}

/// The keys in canonical order, each once. Fails if they can't be taken one by one.
fn sorted_keys(request: &MultiKeyRequest) -> Result<Vec<LockKey>> {
    if !request.minimum_hold().is_zero() {
        // The keys that were taken could not be given back at once if another can't be had.
        return Err(Error::unsupported("a minimum hold on keys that are taken one by one"));
    }
    AcquireRequest::canonical_keys(request.target()?.clone())
}

/// How a pass over all keys has ended.
enum Pass {
    Complete,
    /// An earlier key is missing, and waiting for it could deadlock.
    Incomplete,
}

struct OrderedWait {
    kept: PartialSet,
    runtime: Runtime,
    /// The options of the request for each key.
    template: LockRequest<()>,
    deadline: Timestamp,
    long_hold: Duration,
    /// The most keys in a request that does not wait.
    keys_per_try: usize,
}

impl OrderedWait {
    async fn acquire_each(&mut self, keys: &[LockKey]) -> Result<Pass> {
        for (position, key) in keys.iter().enumerate() {
            if !self.has_time_left() {
                self.acquire_without_waiting(&keys[position..]).await?;
                break;
            }

            let guard = self.acquire(key).await?;
            let released = if self.kept.is_empty() { &keys[..position] } else { &[] };
            self.kept.push(guard);

            for earlier in released.chunks(self.keys_per_try) {
                match self.attempt(earlier).await? {
                    Attempt::Granted(guard) => self.kept.push(guard),
                    Attempt::Refused { .. } => return Ok(Pass::Incomplete),
                }
            }
        }

        match self.kept.confirm().await {
            Ok(()) => Ok(Pass::Complete),
            Err(_) if self.has_time_left() => Ok(Pass::Incomplete),
            Err(error) => Err(error),
        }
    }

    async fn acquire_without_waiting(&mut self, keys: &[LockKey]) -> Result<()> {
        for keys in keys.chunks(self.keys_per_try) {
            let guard = self.kept.renewing(self.wait(keys)).await?;
            self.kept.push(guard);
        }
        Ok(())
    }

    /// Waits for `key`. Afterwards, either all earlier keys are still kept, or none is.
    async fn acquire(&mut self, key: &LockKey) -> Result<Guard> {
        let key = slice::from_ref(key);
        if self.kept.is_empty() {
            return self.wait(key).await;
        }

        // A wait would not reveal the holder's age until its end.
        match self.attempt(key).await? {
            Attempt::Granted(guard) => Ok(guard),
            Attempt::Refused { held_for } => self.wait_behind_holder(key, held_for).await,
        }
    }

    /// Waits for `key`, whose holder has had it for `held_for`. Releases the earlier keys if one of
    /// them is lost, or if a holder of `key` takes long: that holder may be waiting for them.
    async fn wait_behind_holder(
        &mut self,
        key: &[LockKey],
        mut held_for: Option<Duration>,
    ) -> Result<Guard> {
        let began = self.runtime.now();
        let mut waiting = pin!(self.wait(key));

        while let Some(check_at) = self.next_check(began, held_for) {
            let lost = self.kept.first_lost();
            let event = timeout_at(self.runtime.clock(), check_at, select(&mut waiting, lost));
            match self.kept.renewing(event).await {
                Some(Either::Left((result, _))) => return result,
                Some(Either::Right(_lost)) => break,
                None => {}
            }

            // `waiting` is not polled meanwhile, so this attempt does not wait for the server.
            match self.kept.renewing(self.request(key).fail_fast().attempt_together()).await {
                Ok(Attempt::Granted(guard)) => {
                    self.kept.record_unknown_effect();
                    return Ok(guard);
                }
                Ok(Attempt::Refused { held_for: age }) => held_for = age,
                Err(error) => {
                    self.kept.record_error(&error);
                    held_for = None;
                }
            }
        }

        self.kept.release().await;
        waiting.await
    }

    /// When to check the holder again, or `None` if it is a long holder. One whose age is unknown
    /// is assumed to have had the key since the wait `began`.
    fn next_check(&self, began: Timestamp, held_for: Option<Duration>) -> Option<Timestamp> {
        // The age of a semaphore's oldest permit does not tell whether the others change hands.
        let (mode, _) = self.template.mode_and_permits();
        let is_semaphore = matches!(mode, Mode::Shared { limit } if limit.get().is_some());
        let held_for = held_for.filter(|_| !is_semaphore);

        let now = self.runtime.now();
        let waited = now.since(began);
        let until_long = self.long_hold.saturating_sub(held_for.unwrap_or(waited));
        if until_long.is_zero() {
            return None;
        }

        let check_at = now + until_long.max(waited.min(MAX_CHECK_INTERVAL));
        Some(if check_at < self.deadline { check_at } else { Timestamp::MAX })
    }

    async fn attempt(&mut self, keys: &[LockKey]) -> Result<Attempt> {
        let request = self.request(keys);
        let deadline = self.deadline;
        self.kept.renewing(async { until(request, deadline).attempt_together().await }).await
    }

    fn wait(&self, keys: &[LockKey]) -> impl Future<Output = Result<Guard>> + use<> {
        let request = self.request(keys);
        let deadline = self.deadline;
        async move { until(request, deadline).acquire_together().await }
    }

    fn request(&self, keys: &[LockKey]) -> MultiKeyRequest {
        self.template.clone().map_target(|_| Ok(keys.to_vec()))
    }

    fn has_time_left(&self) -> bool {
        self.runtime.now() < self.deadline
    }
}

/// Limits the wait to `deadline`. Call this at the first poll, which a renewal can delay.
fn until(request: MultiKeyRequest, deadline: Timestamp) -> MultiKeyRequest {
    let remaining = deadline.since(request.runtime().now());
    request.wait(remaining)
}

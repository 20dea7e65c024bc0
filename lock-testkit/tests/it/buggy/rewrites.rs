//! Bugs that rewrite a request or a response.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{
    Extension, FencingToken, Holder, KeyState, LeaseId, LockBackend as _, LockKey, Release, Result,
    Timestamp, Ttl,
    backend::{AcquireRequest, TryAcquire},
};

use super::wrapped::{Wrapped, WrapperBug};

const MICROSECOND: Duration = Duration::from_micros(1);

/// The state that these bugs keep between calls.
#[derive(Debug, Default)]
pub(super) struct RewriteState {
    /// The last granted request of each key, and the time of the grant.
    granted: BTreeMap<LockKey, (AcquireRequest, Timestamp)>,
    extended: Option<Timestamp>,
    /// The responses to cancelled `inspect` calls.
    unread: Vec<KeyState>,
}

impl Wrapped {
    pub(super) fn key(&self, key: &LockKey) -> Result<LockKey> {
        match self.bug {
            Some(WrapperBug::KeysFoldCase) => LockKey::new(key.as_str().to_lowercase()),
            Some(WrapperBug::KeysAreTrimmed) => LockKey::new(key.as_str().trim()),
            Some(WrapperBug::KeysCutTo255Bytes) => {
                LockKey::new(key.as_str().chars().take(255).collect::<String>())
            }
            _ => Ok(key.clone()),
        }
    }

    /// The request as the backend stores it.
    pub(super) fn as_stored(&self, request: &AcquireRequest) -> Result<AcquireRequest> {
        let ttl = match self.bug {
            Some(WrapperBug::ExpiresEarly) => request.ttl().get() - MICROSECOND,
            Some(WrapperBug::TtlRoundedToMilliseconds) => {
                Duration::from_millis(request.ttl().as_micros() / 1_000)
            }
            _ => request.ttl().get(),
        };
        let holder = match request.holder().label().and_then(|label| label.split_once(':')) {
            Some((cut, _)) if self.has_bug(WrapperBug::LabelsCutAtAColon) => Holder::new(cut)?,
            _ => request.holder().clone(),
        };

        let keys: Result<Vec<_>> = request.keys().iter().map(|key| self.key(key)).collect();
        AcquireRequest::for_keys(keys?, request.id(), Ttl::new(ttl.max(Ttl::MIN.get()))?)?
            .with_holder(holder)
            .with_mode(request.mode(), request.permits())?
            .with_min_hold(request.min_hold().unwrap_or_default())
    }

    pub(super) fn deadline(&self, deadline: Timestamp) -> Timestamp {
        match self.bug {
            Some(WrapperBug::WaitEndsTooSoon) => Timestamp::ORIGIN,
            Some(WrapperBug::EndlessWaitOverflows) if deadline == Timestamp::MAX => {
                Timestamp::ORIGIN
            }
            Some(WrapperBug::WaitEndsAfterFiveMinutes) => {
                deadline.min(self.runtime().now() + Duration::from_secs(300))
            }
            _ => deadline,
        }
    }

    pub(super) async fn after_try_acquire(
        &self,
        request: &AcquireRequest,
        mut outcome: TryAcquire,
    ) -> Result<TryAcquire> {
        let key = request.key();
        let now = self.runtime().now();
        let last = self.rewrites.lock().unwrap().granted.get(key).cloned();

        match (self.bug, &mut outcome, last) {
            (Some(WrapperBug::SinceAfterTheGrant), TryAcquire::Granted(grant), _) => {
                grant.since = now + Duration::from_millis(900);
            }
            (
                Some(WrapperBug::TokensBeginAgainAfterADay),
                TryAcquire::Granted(grant),
                Some((_, at)),
            ) if now.since(at) > Duration::from_secs(86_400) => {
                grant.token = FencingToken::new(1).unwrap();
            }
            (Some(WrapperBug::HeldHidesTheHolder), TryAcquire::Held(held), _) => {
                held.holders.clear();
            }
            (Some(WrapperBug::RetryAfterTooLate), TryAcquire::Held(held), _) => {
                held.retry_after = held.retry_after.map(|after| after + MICROSECOND);
            }
            (Some(WrapperBug::HeldTryRenews), TryAcquire::Held(_), Some((holder, _))) => {
                let _outcome = self.inner.extend(key, holder.id(), holder.ttl()).await?;
            }
            (Some(WrapperBug::HeldTryTakesOver), TryAcquire::Held(_), Some((holder, _))) => {
                self.inner.release(key, holder.id()).await?;
                self.inner.try_acquire(request).await?;
            }
            _ => {}
        }

        if matches!(outcome, TryAcquire::Granted(_)) {
            self.rewrites.lock().unwrap().granted.insert(key.clone(), (request.clone(), now));
        }
        Ok(outcome)
    }

    pub(super) async fn after_extend(
        &self,
        key: &LockKey,
        id: LeaseId,
        outcome: Extension,
    ) -> Result<Extension> {
        self.rewrites.lock().unwrap().extended = Some(self.runtime().now());
        if self.has_bug(WrapperBug::ExtendCreates) && outcome == Extension::Lost {
            let _result =
                self.inner.try_acquire(&AcquireRequest::new(key.clone(), id, Ttl::MAX)).await;
        }
        Ok(outcome)
    }

    pub(super) fn after_release(&self, id: LeaseId, outcome: Release) -> Release {
        if !self.has_bug(WrapperBug::ReleaseOfAnEndedLease) {
            return outcome;
        }

        let granted = &mut self.rewrites.lock().unwrap().granted;
        let before = granted.len();
        granted.retain(|_, (request, _)| request.id() != id);
        if granted.len() < before { Release::Released } else { outcome }
    }

    pub(super) async fn inspected_state(&self, key: &LockKey) -> Result<KeyState> {
        let mut state = self.inner.inspect(&self.key(key)?).await?;
        match self.bug {
            Some(WrapperBug::InspectShows128Leases) => state.leases.truncate(128),
            Some(WrapperBug::InspectShowsWrongToken) => {
                for lease in &mut state.leases {
                    lease.token = FencingToken::new(lease.token.get() + 1).unwrap();
                }
            }
            Some(WrapperBug::ExtendRenewsAge) => {
                let extended = self.rewrites.lock().unwrap().extended.unwrap_or(Timestamp::ORIGIN);
                let since = self.runtime().now().since(extended);
                state.leases.iter_mut().for_each(|lease| lease.age = lease.age.min(since));
            }
            Some(WrapperBug::CancelledInspectLeavesResponse) => {
                self.rewrites.lock().unwrap().unread.push(state);
                tokio::task::yield_now().await;
                return Ok(self.rewrites.lock().unwrap().unread.remove(0));
            }
            _ => {}
        }
        Ok(state)
    }
}

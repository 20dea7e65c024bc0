//! What the holder of several keys has.

use std::{any::Any, fmt, ops::Deref, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all, select_all},
};
use tokio_util::sync::CancellationToken;

use super::FirstLost;
use crate::{
    Downgrade, Error, Extension, FencingToken, Guard, Lease, LockBackend, LockKey, Loss, Release,
    Result, Timestamp,
    fenced::Fence,
    locker::{Hold, lease_lost},
};

/// Holds several keys; dropping it releases them in the background, without blocking.
///
/// It derefs to the [`LeaseSet`], which has the tokens, the validity, and the futures that report a
/// loss.
#[must_use = "a dropped guard releases its leases"]
pub struct GuardSet<B: ?Sized = dyn LockBackend> {
    // Dropped in this order: `kept` must outlive the guards.
    guards: Vec<Guard>,
    leases: LeaseSet<B>,
    kept: Option<Arc<dyn Any + Send + Sync>>,
}

impl<B: ?Sized> GuardSet<B> {
    /// The same set with another label for its backend.
    pub(crate) fn retype<C: ?Sized>(self) -> GuardSet<C> {
        GuardSet { guards: self.guards, leases: self.leases.retype(), kept: self.kept }
    }

    /// The view to hand to the code that works under the leases.
    #[must_use]
    pub const fn leases(&self) -> &LeaseSet<B> {
        &self.leases
    }

    /// Ends the work under the leases, and releases them. It fails as [`Guard::finish`] does, for
    /// the first key whose lease was over before.
    ///
    /// # Errors
    /// [`LeaseLost`](crate::ErrorKind::LeaseLost) if one of the leases was over before this call.
    ///
    /// # Cancellation safety
    /// The releases go on in the background.
    pub async fn finish(self) -> Result<()> {
        self.retype().finish_boxed().await
    }

    /// Turns the write locks on all keys into read locks, as [`Guard::downgrade`]. The answer is
    /// [`Downgrade::Lost`] if any lease is lost.
    ///
    /// # Errors
    /// As [`Guard::downgrade`], for the first key that failed. The others are still downgraded.
    ///
    /// # Cancellation safety
    /// Some of the locks may be read locks already.
    pub async fn downgrade(&mut self) -> Result<Downgrade> {
        self.erased().downgrade_boxed().await
    }

    /// Gives all keys up and waits for the answers. **A lost lease is no error here**, but the
    /// answer [`Release::NotHeld`]: prefer [`finish`](Self::finish).
    ///
    /// # Errors
    /// The backend failed for a key. If the effect is unknown, its lease may last until its ttl.
    /// The other keys are still released.
    ///
    /// # Cancellation safety
    /// The releases go on in the background.
    pub async fn release(self) -> Result<Release> {
        self.retype().release_boxed().await
    }
}

impl GuardSet {
    pub(super) fn new(guards: Vec<Guard>) -> Self {
        let leases = LeaseSet(guards.iter().map(|guard| guard.lease().clone()).collect());
        Self { guards, leases, kept: None }
    }

    /// The same set, which keeps `this` until the keys are released.
    pub(crate) fn until_released(mut self, this: Arc<dyn Any + Send + Sync>) -> Self {
        self.kept = Some(this);
        self
    }

    fn finish_boxed(mut self) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            join_all(self.take_guards().map(Guard::finish)).await.into_iter().collect()
        })
    }

    fn release_boxed(mut self) -> BoxFuture<'static, Result<Release>> {
        Box::pin(async move {
            let answers = join_all(self.take_guards().map(Guard::release)).await;
            let answers = answers.into_iter().collect::<Result<Vec<_>>>()?;
            let all_released = answers.iter().all(|answer| *answer == Release::Released);
            Ok(if all_released { Release::Released } else { Release::NotHeld })
        })
    }

    /// Takes the guards out. The rest of the set must outlive them.
    fn take_guards(&mut self) -> impl Iterator<Item = Guard> + use<> {
        std::mem::take(&mut self.guards).into_iter()
    }

    fn split_boxed(self) -> (BoxFuture<'static, Error>, BoxFuture<'static, Result<Release>>) {
        let fixed_ttl = self.leases.0.iter().find_map(Lease::fixed_ttl);
        let stopped = self.first_lost().map(move |(key, loss)| lease_lost(&key, loss, fixed_ttl));
        (stopped.boxed(), self.release_boxed())
    }
}

impl<B: ?Sized> Hold for GuardSet<B> {
    fn split(self) -> (BoxFuture<'static, Error>, BoxFuture<'static, Result<Release>>) {
        self.retype().split_boxed()
    }
}

impl<B: ?Sized> Deref for GuardSet<B> {
    type Target = LeaseSet<B>;

    fn deref(&self) -> &LeaseSet<B> {
        &self.leases
    }
}

impl<B: ?Sized> fmt::Debug for GuardSet<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("GuardSet").field(&self.leases).finish()
    }
}

/// A view of the leases of several keys, without their [`GuardSet`]: one lease over all keys, or
/// several. A clone does not keep them from being released.
pub struct LeaseSet<B: ?Sized = dyn LockBackend>(Vec<Lease<B>>);

impl<B: ?Sized> LeaseSet<B> {
    fn retype<C: ?Sized>(self) -> LeaseSet<C> {
        LeaseSet(self.0.into_iter().map(Lease::retype).collect())
    }

    fn erased(&self) -> LeaseSet {
        self.clone().retype()
    }

    /// What is locked, in order.
    pub fn keys(&self) -> impl Iterator<Item = &LockKey> {
        self.tokens().map(|(key, _)| key)
    }

    /// The lease that holds this key; it may hold others too.
    #[must_use]
    pub fn lease(&self, key: &str) -> Option<&Lease<B>> {
        self.0.iter().find(|lease| lease.keys().iter().any(|held| held.as_str() == key))
    }

    /// Each key in order, with the fencing token for the resource behind it. Keys that were taken
    /// in one step share one token.
    pub fn tokens(&self) -> impl Iterator<Item = (&LockKey, FencingToken)> {
        let leases = self.0.iter();
        let tokens = leases.flat_map(|lease| lease.keys().iter().map(|key| (key, lease.token())));
        in_order(tokens.collect()).into_iter()
    }

    /// Token and id of the lease that holds this key, for a resource that checks both; see
    /// [`fenced`](crate::fenced). `None` for a key that is not in the set.
    #[must_use]
    pub fn fence(&self, key: &str) -> Option<Fence> {
        self.lease(key).map(Lease::fence)
    }

    /// The [name to fence](Lease::fence_name) for this key; `None` if it is not in the set.
    ///
    /// **Don't take the name from [`lease`](Self::lease).** That may hold several keys, and then
    /// names only the first.
    #[must_use]
    pub fn fence_name(&self, key: &str) -> Option<String> {
        Some(self.lease(key)?.fence_name_of(&LockKey::new(key).ok()?))
    }

    /// Until when all leases are certainly held; the clock's origin once one is over.
    #[must_use]
    pub fn valid_until(&self) -> Timestamp {
        self.0.iter().map(Lease::valid_until).min().unwrap_or(Timestamp::ORIGIN)
    }

    /// How long all leases are still valid without a renewal; zero once one is over.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.0.iter().map(Lease::remaining).min().unwrap_or_default()
    }

    /// Whether all leases are certainly still held, by the clock at this call; see
    /// [`Lease::is_valid`].
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.0.iter().all(Lease::is_valid)
    }

    /// A key whose lease is lost, and why; the first in order if several are.
    #[must_use]
    pub fn loss(&self) -> Option<(LockKey, Loss)> {
        self.0.iter().find_map(|lease| Some((lease.lost_key().clone(), lease.loss()?)))
    }

    /// Ready once the first of the leases is lost, with its key and the reason; never if they are
    /// released. Cancel safe.
    pub fn first_lost(&self) -> FirstLost {
        FirstLost::of(&self.0)
    }

    /// The same as [`first_lost`](Self::first_lost) in a box, which can't be shared between
    /// threads.
    pub fn lost(&self) -> BoxFuture<'static, (LockKey, Loss)> {
        self.first_lost().boxed()
    }

    /// A token that is cancelled when the first of the leases is lost, never by a release; see
    /// [`Lease::lost_token`].
    #[must_use]
    pub fn lost_token(&self) -> CancellationToken {
        Lease::any_lost_token(&self.0)
    }

    /// Ready some time before the first of the leases runs out, as [`Lease::expiring`]. Cancel
    /// safe.
    pub fn expiring(&self) -> impl Future<Output = ()> + Send + Sync + use<B> {
        select_all(self.0.iter().map(Lease::expiring)).map(drop)
    }

    /// Makes all leases last at least `ttl` from now, as [`Lease::extend`] does;
    /// [`Extension::Lost`] if any is lost.
    ///
    /// # Errors
    /// As [`Lease::extend`], for the first lease that failed. The others are still extended.
    ///
    /// # Cancellation safety
    /// Some may have been extended.
    pub async fn extend(&self, ttl: Duration) -> Result<Extension> {
        self.erased().extend_boxed(ttl).await
    }
}

impl LeaseSet {
    fn extend_boxed(self, ttl: Duration) -> BoxFuture<'static, Result<Extension>> {
        Box::pin(async move {
            let answers = join_all(self.0.iter().map(|lease| lease.extend(ttl))).await;
            let lost = answers.iter().any(|answer| matches!(answer, Ok(Extension::Lost)));
            if lost {
                return Ok(Extension::Lost);
            }

            answers.into_iter().collect::<Result<Vec<_>>>()?;
            Ok(Extension::Extended)
        })
    }

    fn downgrade_boxed(self) -> BoxFuture<'static, Result<Downgrade>> {
        Box::pin(async move {
            let answers = join_all(self.0.into_iter().map(Lease::downgrade_boxed)).await;
            if answers.iter().any(|answer| matches!(answer, Ok(Downgrade::Lost))) {
                return Ok(Downgrade::Lost);
            }

            answers.into_iter().collect::<Result<Vec<_>>>()?;
            Ok(Downgrade::Downgraded)
        })
    }
}

/// Sorts by key. It is not generic, so that the sort is compiled once, and not in each caller.
fn in_order(mut tokens: Vec<(&LockKey, FencingToken)>) -> Vec<(&LockKey, FencingToken)> {
    tokens.sort_unstable();
    tokens
}

impl<B: ?Sized> Clone for LeaseSet<B> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<B: ?Sized> fmt::Debug for LeaseSet<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.0).finish()
    }
}

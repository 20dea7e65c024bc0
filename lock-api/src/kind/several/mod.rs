//! Several keys, all or nothing.
//!
//! If the backend can take several keys in one step, the request gets one lease over all of them,
//! or a few if others keep one of the keys busy ([`in_turn`]). Otherwise it gets a lease for each
//! key. It takes those in the canonical order, so that requests never wait for each other in a
//! circle ([`one_by_one`]). [`set`] is what a holder gets, [`kept`] what a request has while it
//! waits for the other keys.

mod first_lost;
mod in_turn;
mod kept;
mod one_by_one;
mod set;

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use futures::future::BoxFuture;

pub use first_lost::FirstLost;
pub use set::{GuardSet, LeaseSet};

use self::{
    in_turn::acquire_in_turn,
    one_by_one::{acquire_each, try_each},
};
use crate::{
    ErrorKind, Guard, IntoLockKey, LockBackend, LockKey, LockRequest, Locker, Result,
    locker::{SeveralRequest, run_under},
};

impl<B: LockBackend + ?Sized> Locker<B> {
    /// Starts a request for all of `keys` or none; await it for a [`GuardSet`]. A key that is given
    /// twice counts once. There can be at most
    /// [`MAX_KEYS`](crate::backend::AcquireRequest::MAX_KEYS) different ones. A bad key is reported
    /// when the request is awaited.
    ///
    /// If the backend can take several keys in one step, the request asks for all of them at once,
    /// and gets one lease with one token. If others keep one of the keys busy, it waits in the
    /// queue of that key, and then has a separate lease for each key that it waited for.
    ///
    /// Otherwise (also if the keys lie in different slots of a cluster) the keys are taken one by
    /// one, in order. The leases that the request already has are renewed while it waits for the
    /// next key. If it can't get all keys, it releases everything.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let both = locker.lock_all(["account:b", "account:a"]).keep_alive().await?;
    /// assert!(locker.try_acquire("account:a").await?.is_none());
    /// for (account, token) in both.tokens() {
    ///     println!("write to {account} with token {token}");
    /// }
    ///
    /// both.finish().await?;
    /// assert!(locker.try_acquire("account:a").await?.is_some());
    /// # Ok(()) }
    /// ```
    #[doc(alias = "acquire_all")]
    pub fn lock_all<K: IntoLockKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> LockRequest<B, Vec<LockKey>> {
        self.request(keys.into_iter().map(IntoLockKey::into_lock_key).collect())
    }

    /// Waits for all of `keys` with the defaults.
    ///
    /// # Errors
    /// [`Contended`](ErrorKind::Contended) if one of them was held for all of the wait; else as
    /// [`LockRequest::acquire`].
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    #[cfg_attr(not(semver), doc(hidden))]
    pub async fn acquire_all<K: IntoLockKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<GuardSet<B>> {
        let request = self.lock_all(keys);
        request.acquire().await
    }
}

impl<B: ?Sized> LockRequest<B, Vec<LockKey>> {
    /// Waits for all of the keys, runs `body` under them, releases them, and returns what the body
    /// returned; as [`LockRequest::with`] for one key: the body is stopped as soon as any of them
    /// is lost.
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire); [`LeaseLost`](ErrorKind::LeaseLost) if the body was
    /// stopped.
    ///
    /// # Cancellation safety
    /// The body is dropped and the leases released in the background.
    pub async fn with<T, F, Fut>(self, body: F) -> Result<T>
    where
        F: FnOnce(LeaseSet<B>) -> Fut,
        Fut: Future<Output = T>,
    {
        let guards = self.acquire().await?;
        let body = Box::pin(body(guards.leases().clone()));
        run_under(guards, body).await
    }

    /// Waits for all of the keys. Awaiting the request does the same.
    /// The guards don't stop your work when a lease is lost; [`with`](Self::with) does.
    ///
    /// # Errors
    /// [`Contended`](ErrorKind::Contended) if one of them was held for all of the wait;
    /// [`Invalid`](ErrorKind::Invalid) for a bad argument, before anything is sent;
    /// [`Unsupported`](ErrorKind::Unsupported) for a minimum hold where the keys must be taken one
    /// by one; [`Unavailable`](ErrorKind::Unavailable) if one was lost while the next was awaited;
    /// [`Closed`](ErrorKind::Closed) after a shutdown; or the backend failed.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub async fn acquire(self) -> Result<GuardSet<B>> {
        self.retype().acquire_boxed().await.map(GuardSet::retype)
    }

    /// Tries once: `None` if any of the keys is held, and then the request holds none of them.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), without the timeout.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub async fn try_acquire(self) -> Result<Option<GuardSet<B>>> {
        Ok(self.retype().try_acquire_boxed().await?.map(GuardSet::retype))
    }
}

impl SeveralRequest {
    fn acquire_boxed(self) -> BoxFuture<'static, Result<GuardSet>> {
        Box::pin(async move { self.until_shutdown(Self::wait_for_keys).await.map(GuardSet::new) })
    }

    fn try_acquire_boxed(self) -> BoxFuture<'static, Result<Option<GuardSet>>> {
        Box::pin(async move {
            let guards = self.until_shutdown(Self::try_keys).await?;
            Ok((!guards.is_empty()).then(|| GuardSet::new(guards)))
        })
    }

    fn wait_for_keys(self) -> BoxFuture<'static, Result<Vec<Guard>>> {
        Box::pin(async move {
            if self.can_take_together() {
                let guards = if self.waits_in_turn() {
                    acquire_in_turn(self.clone()).await
                } else {
                    self.clone().acquire_together().await.map(|guard| vec![guard])
                };
                match guards {
                    Err(error) if error.kind() == ErrorKind::Unsupported => {}
                    guards => return guards,
                }
            }

            acquire_each(self).await
        })
    }

    /// Returns no guard if one of the keys is held.
    fn try_keys(self) -> BoxFuture<'static, Result<Vec<Guard>>> {
        Box::pin(async move {
            if self.can_take_together() {
                match self.clone().try_together().await {
                    Err(error) if error.kind() == ErrorKind::Unsupported => {}
                    guard => return Ok(Vec::from_iter(guard?)),
                }
            }

            Ok(try_each(self).await?.unwrap_or_default())
        })
    }
}

impl<B: ?Sized> Future for LockRequest<B, Vec<LockKey>> {
    type Output = Result<GuardSet<B>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.get_mut()
            .poll_answer(context, |request| request.retype().acquire_boxed())
            .map_ok(GuardSet::retype)
    }
}

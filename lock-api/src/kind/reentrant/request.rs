//! How a scope takes a key.

use std::{
    fmt,
    marker::PhantomData,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::{BoxFuture, Either, select};

use super::{
    ReentrantGuard, ReentrantScope,
    hold::Hold,
    slot::{Occupant, SlotLock, SlotRef},
};
use crate::{
    Effect, Error, ErrorKind, GuardSet, Lease, LeaseSet, LockBackend, LockKey, LockRequest, Result,
    backend::AcquireRequest,
    locker::{SeveralRequest, Typed, run_under},
    time::timeout_at,
};

/// What a request within a [`ReentrantScope`] locks: `T`, a key or several.
pub struct InScope<B: ?Sized = dyn LockBackend, T = LockKey> {
    scope: ReentrantScope,
    target: T,
    backend: Typed<B>,
}

impl<B: ?Sized, T> InScope<B, T> {
    pub(super) const fn new(scope: ReentrantScope, target: T) -> Self {
        Self { scope, target, backend: PhantomData }
    }
}

/// A request within a scope, without the backend's type.
type Untyped<T> = LockRequest<dyn LockBackend, InScope<dyn LockBackend, T>>;

impl<B: ?Sized, C: ?Sized, T> LockRequest<B, InScope<C, T>> {
    fn untyped(self) -> Untyped<T> {
        self.retype()
            .map_target(|target| target.map(|scoped| InScope::new(scoped.scope, scoped.target)))
    }
}

impl<B: ?Sized> LockRequest<B, InScope<B>> {
    /// Waits for the key, or joins the lease that the scope holds, runs `body` under it, and drops
    /// its guard. As without a scope, the body is stopped as soon as the lease is lost.
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire); [`LeaseLost`](ErrorKind::LeaseLost) if the body was
    /// stopped.
    ///
    /// # Cancellation safety
    /// The body is dropped, and its guard with it.
    pub async fn with<T, F, Fut>(self, body: F) -> Result<T>
    where
        F: FnOnce(Lease<B>) -> Fut,
        Fut: Future<Output = T>,
    {
        let guard = self.acquire().await?;
        let body = Box::pin(body(guard.lease().clone()));
        run_under(guard, body).await
    }

    /// Waits for the key, or joins the lease that the scope holds. Awaiting the request does the
    /// same. The guard does not stop your work when the lease is lost; [`with`](Self::with) does.
    ///
    /// # Errors
    /// [`Contended`](ErrorKind::Contended) if somebody outside of the scope held it for all of the
    /// wait; [`LeaseLost`](ErrorKind::LeaseLost) if the lease that the scope holds is over;
    /// [`Invalid`](ErrorKind::Invalid) for a mode that this lease does not cover (a reader can't
    /// become a writer: it would wait for itself), and for a key that the scope holds as one of
    /// several; else as for a key without a scope.
    ///
    /// # Cancellation safety
    /// Nothing stays behind; a lease that was joined may have been extended.
    pub async fn acquire(self) -> Result<ReentrantGuard<B>> {
        self.untyped().acquire_boxed().await.map(ReentrantGuard::retype)
    }

    /// Tries once: `None` if somebody outside of the scope holds the key, or another task of the
    /// scope waits for it.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), without the timeout.
    ///
    /// # Cancellation safety
    /// As [`acquire`](Self::acquire).
    pub async fn try_acquire(self) -> Result<Option<ReentrantGuard<B>>> {
        Ok(self.untyped().try_acquire_boxed().await?.map(ReentrantGuard::retype))
    }
}

impl Untyped<LockKey> {
    fn acquire_boxed(self) -> BoxFuture<'static, Result<ReentrantGuard>> {
        Box::pin(async move {
            let deadline = self.deadline();
            let after_wait = self.time_wait();
            let runtime = self.runtime().clone();
            let (slot, request) = self.with_slots()?;

            let lock = timeout_at(runtime.clock(), deadline, slot.lock());
            let _lock = match enter(&slot, &request, lock).await? {
                Entry::Joined(guard) => return Ok(guard),
                Entry::Busy => return Err(after_wait(busy(&slot.key))),
                Entry::Vacant(lock) => lock,
            };

            let share = request.share();
            let guard =
                request.wait(deadline.since(runtime.now())).acquire().await.map_err(after_wait)?;
            Ok(ReentrantGuard::new(Hold::new(guard, slot, share)))
        })
    }

    fn try_acquire_boxed(self) -> BoxFuture<'static, Result<Option<ReentrantGuard>>> {
        Box::pin(async move {
            self.refuse_wait()?;
            let (slot, request) = self.with_slots()?;
            let _lock = match enter(&slot, &request, async { slot.try_lock() }).await? {
                Entry::Joined(guard) => return Ok(Some(guard)),
                Entry::Busy => return Ok(None),
                Entry::Vacant(lock) => lock,
            };

            let share = request.share();
            let guard = request.try_acquire().await?;
            Ok(guard.map(|guard| ReentrantGuard::new(Hold::new(guard, slot, share))))
        })
    }

    fn with_slots(self) -> Result<(SlotRef, LockRequest)> {
        let InScope { scope, target, .. } = self.target()?;
        let slot = scope.slots.slot(target);
        let key = target.clone();
        Ok((slot, self.map_target(|_| Ok(key))))
    }
}

/// What a request in a scope has to do for its key.
enum Entry {
    /// Nothing: the scope already holds the key, and the request has joined the lease.
    Joined(ReentrantGuard),
    /// Take the key. No other task of the scope does so.
    Vacant(SlotLock),
    /// Give up: another task of the scope is taking the key.
    Busy,
}

/// Joins the lease that the scope holds, or waits for `lock` to take the key. Joining does not wait
/// for `lock`, which another task may keep for long.
async fn enter(
    slot: &SlotRef,
    request: &LockRequest,
    lock: impl Future<Output = Option<SlotLock>> + Send,
) -> Result<Entry> {
    if let Some(joined) = join(slot, request).await? {
        return Ok(Entry::Joined(joined));
    }

    // The request that has the slot may never be polled again, so a shutdown ends this wait too.
    let lock = match select(pin!(request.closed()), pin!(lock)).await {
        Either::Left((closed, _)) => return Err(closed.with_key(&slot.key)),
        Either::Right((None, _)) => return Ok(Entry::Busy),
        Either::Right((Some(lock), _)) => lock,
    };

    // Another task of the scope may have taken the key during the wait.
    let joined = join(slot, request).await?;
    Ok(joined.map_or(Entry::Vacant(lock), Entry::Joined))
}

/// The lease that the scope holds, if it holds one and the request may join it.
async fn join(slot: &SlotRef, request: &LockRequest) -> Result<Option<ReentrantGuard>> {
    let Some(hold) = slot.hold().map_err(|()| nested(&slot.key))? else {
        return Ok(None);
    };
    hold.prepare_for(request).await?;
    Ok(Some(ReentrantGuard::new(hold)))
}

impl<B: ?Sized> LockRequest<B, InScope<B, Vec<LockKey>>> {
    /// Waits for all of the keys, runs `body` under them, and releases them; as without a scope.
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
    /// As without a scope; [`Invalid`](ErrorKind::Invalid) if the scope holds one of the keys, or
    /// is about to.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub async fn acquire(self) -> Result<GuardSet<B>> {
        self.untyped().acquire_boxed().await.map(GuardSet::retype)
    }

    /// Tries once: `None` if somebody outside of the scope holds any of the keys, and then the
    /// request holds none of them.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), without the timeout.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub async fn try_acquire(self) -> Result<Option<GuardSet<B>>> {
        Ok(self.untyped().try_acquire_boxed().await?.map(GuardSet::retype))
    }
}

impl Untyped<Vec<LockKey>> {
    fn acquire_boxed(self) -> BoxFuture<'static, Result<GuardSet>> {
        Box::pin(async move {
            let (refs, request) = self.with_slots()?;
            let _locks = lock_all_slots(&refs)?;
            let guards = request.acquire().await?;
            Ok(occupy_all(refs, guards))
        })
    }

    fn try_acquire_boxed(self) -> BoxFuture<'static, Result<Option<GuardSet>>> {
        Box::pin(async move {
            self.refuse_wait()?;
            let (refs, request) = self.with_slots()?;
            let _locks = lock_all_slots(&refs)?;
            let guards = request.try_acquire().await?;
            Ok(guards.map(|guards| occupy_all(refs, guards)))
        })
    }

    fn with_slots(self) -> Result<(Vec<SlotRef>, SeveralRequest)> {
        let InScope { scope, target, .. } = self.target()?;
        let keys = AcquireRequest::in_order(target.clone())?;
        let refs = keys.iter().map(|key| scope.slots.slot(key)).collect();
        Ok((refs, self.map_target(|_| Ok(keys))))
    }
}

/// Locks all slots at once. Fails if the scope holds one of the keys, or is taking it.
fn lock_all_slots(refs: &[SlotRef]) -> Result<Vec<SlotLock>> {
    let locks = refs.iter().map(|slot| {
        let lock = slot.try_lock().filter(|_| !slot.is_taken());
        lock.ok_or_else(|| nested(&slot.key))
    });
    locks.collect()
}

/// Records in each slot that the scope holds its key, for as long as `guards` live.
fn occupy_all(refs: Vec<SlotRef>, guards: GuardSet) -> GuardSet {
    let refs = Arc::new(refs);
    for slot in &*refs {
        slot.occupy(Occupant::OneOfSeveral(Arc::downgrade(&refs)));
    }
    guards.until_released(refs)
}

fn nested(key: &LockKey) -> Error {
    let bound = "free in this scope: one of several keys can't be joined";
    Error::invalid("key", key, bound).with_operation("acquire").with_key(key)
}

fn busy(key: &LockKey) -> Error {
    let message = "timed out waiting for the key, behind another task of this scope";
    Error::new(ErrorKind::Contended, Effect::None, message).with_operation("acquire").with_key(key)
}

// `C` is always `B`, but within an async block the compiler can't prove that of two trait objects.
impl<B: ?Sized, C: ?Sized> Future for LockRequest<B, InScope<C>> {
    type Output = Result<ReentrantGuard<B>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.get_mut()
            .poll_answer(context, |request| request.untyped().acquire_boxed())
            .map_ok(ReentrantGuard::retype)
    }
}

impl<B: ?Sized, C: ?Sized> Future for LockRequest<B, InScope<C, Vec<LockKey>>> {
    type Output = Result<GuardSet<B>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.get_mut()
            .poll_answer(context, |request| request.untyped().acquire_boxed())
            .map_ok(GuardSet::retype)
    }
}

impl<B: ?Sized, T: Clone> Clone for InScope<B, T> {
    fn clone(&self) -> Self {
        Self::new(self.scope.clone(), self.target.clone())
    }
}

impl<B: ?Sized, T: fmt::Debug> fmt::Debug for InScope<B, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("InScope").field(&self.target).finish()
    }
}

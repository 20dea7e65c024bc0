//! For authors of backends and wrappers: the trait [`LockBackend`], its requests and answers, and
//! parts to build it from, such as [`poll_acquire`].

mod admin;
mod backoff;
mod batch;
mod capabilities;
mod downgrade;
mod forward;
mod handover;
mod health;
mod line;
mod listing;
pub(crate) mod patience;
mod poll;
mod revocations;
mod server_clock;
mod voting;

use std::{any::Any, fmt::Debug};

use async_trait::async_trait;

pub use admin::AdminBackend;
pub use backoff::{Backoff, BackoffDelays};
pub use batch::{BatchBackend, ExtendRequest};
pub use capabilities::{Capabilities, Capability};
pub use downgrade::DowngradeBackend;
pub(crate) use downgrade::downgrader_of;
pub use handover::{HandoverBackend, ResumeRequest};
pub(crate) use handover::{check_movable, handover_of, not_exclusive};
pub use health::{Connecting, HealthReport};
pub use line::{Line, Lines, Standing};
pub use listing::{Cursor, KeyPage, ListRequest, ListedKey};
pub(crate) use poll::{Tries, try_until, wait_by_trying};
pub use poll::{poll_acquire, poll_acquire_with, poll_acquire_woken};
pub use revocations::{RevocationListener, RevocationListeners};
pub use server_clock::ServerClock;
pub use voting::VotingBackend;

use crate::{
    Extension, KeyState, KeySummary, LeaseId, LockKey, Release, Result, Runtime, Timestamp, Ttl,
};
pub use crate::{
    outcome::{Acquire, Grant, Raise, Resume, TryAcquire},
    request::AcquireRequest,
};

/// A place where leases are kept.
///
/// This is for those who write backends and wrappers; users hold a [`Locker`](crate::Locker). Ten
/// methods have no default, because a wrapper that forgot one would silently lose what its inner
/// backend does. The others were added later, and have one so that older backends still compile.
///
/// # Contract
/// The sequential specification, which the conformance suite of `leasehold-testkit` checks:
///
/// - Time is the backend's own clock, never the caller's. A lease granted or extended at `t` with
///   ttl `d` is certainly live in `[t, t + d)` and certainly dead at `t + d + r`, where `r` is the
///   declared [`expiry_resolution`](Capabilities::expiry_resolution). Every operation first removes
///   the leases that have run out. Only a restart or a failover of the server may make a lease
///   last longer, by up to its ttl.
/// - Each operation takes effect in one step, whatever ends or arrives while it runs. A restart
///   changes no lease and revives none, though it may forget the ids that were given up. A server
///   that can lose leases grants nothing until they are stored again or must have ended. A lease
///   that was detached, or has lost one of several keys, need not be stored again.
/// - A request is *compatible* with a key in two cases: no lease of the key is live, or the request
///   and all live leases are shared, and their permits together stay within the smallest limit
///   among them.
/// - Tokens of a key are unique and grow in grant order, also after a release, an expiry or a
///   revocation.
/// - Contention and loss are outcomes. An `Err` means that the backend failed, and says whether the
///   operation may have taken effect. If an answer is lost, a backend may only repeat an operation
///   that is harmless even if a copy arrives late: one that names a lease id, never a revocation.
/// - Waiters of a key are granted in the order in which they came. Those at the head of the queue
///   that are compatible are granted together. After a restart they may queue in another order.
/// - A server may grant a waiter an *offer*, so that a dead waiter does not keep the key: a lease
///   that ends before its ttl, though no sooner than after a second. [`acquire`](Self::acquire)
///   extends an offer to the whole ttl before it returns the grant. A waiter whose offer has ended
///   queues again.
/// - A backend refuses a request that needs a [`Capability`] which it has not declared, such as a
///   shared lease or a minimum hold, with [`Unsupported`](crate::ErrorKind::Unsupported) and
///   without any effect. A [`Locker`](crate::Locker) passes such requests on, because a mock
///   declares nothing.
/// - A backend has no policy: it does not renew leases, does not try again after a refusal, and
///   sets no defaults.
///
/// The suite can't see whose clock a backend reads, since all its clients share one. Nor does it
/// cause failovers or partitions.
///
/// # Cancellation safety
/// Every future may be dropped at any await. An operation that was sent may still take effect then,
/// so the caller gives its id up with [`release`](Self::release). That release may overtake the
/// operation: the backend remembers the id for at least 5 s, and refuses the late acquire. A
/// dropped [`acquire`](Self::acquire) leaves the queue even without a release, and the next waiter
/// gets the turn that it leaves.
///
/// # Example
/// `Arc<dyn LockBackend>`, `Arc<T>` and `Box<T>` are backends too:
///
/// ```
/// use std::sync::Arc;
/// use leasehold::{LockBackend, Locker};
/// use leasehold_memory::MemoryBackend;
///
/// let shared: Arc<dyn LockBackend> = Arc::new(MemoryBackend::new());
/// let locker = Locker::new(shared);
/// # let _ = locker;
/// ```
#[async_trait]
pub trait LockBackend: Any + Debug + Send + Sync {
    /// Tries once, without waiting.
    ///
    /// The answer is [`Granted`](TryAcquire::Granted) if the request is compatible on each of its
    /// keys and nobody waits ahead. If the lease of the id is live already, with the same mode,
    /// limit and permits, it is granted with the *same* token, and its expiry becomes
    /// `max(expiry, now + ttl)`. So a call whose reply was lost can be repeated.
    ///
    /// Otherwise the answer is [`Held`](TryAcquire::Held), and nothing changed. The reason is
    /// [`Queue`](crate::ContentionReason::Queue) whenever somebody else waits. An id that was
    /// released under a minimum hold is `Held` until that hold is over, and never revived.
    ///
    /// Take a new id for each acquisition. A backend must remember a released id for as long as an
    /// acquire of it may be under way, but may forget it after that.
    ///
    /// # Errors
    /// [`IdReused`](crate::ErrorKind::IdReused) (effect none) if the id is live with another mode,
    /// limit or permits, or was released or given up before, or holds only some of the request's
    /// keys, which you must then release; [`LimitMismatch`](crate::ErrorKind::LimitMismatch)
    /// (effect none) if a live lease or a waiter has another finite limit;
    /// [`Unsupported`](crate::ErrorKind::Unsupported) (effect none) if the request needs a
    /// capability that the backend lacks; or the backend failed.
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire>;

    /// Waits in the key's queue until it is granted or `deadline` comes, on the clock of
    /// [`runtime`](Self::runtime).
    ///
    /// A free key is granted at once, even if the deadline has passed. At the deadline the request
    /// leaves the queue, and the answer is [`TimedOut`](Acquire::TimedOut). The request then holds
    /// nothing, and its id is never granted again. The same is true of an id that is released while
    /// it waits: its wait ends with [`IdReused`](crate::ErrorKind::IdReused).
    ///
    /// A wait outlasts every error that [may pass](crate::Error::is_retryable), such as a server
    /// that is away or refuses for a time. Such an error is returned only at the deadline.
    ///
    /// A backend without a queue returns [`poll_acquire(self, request, deadline)`](poll_acquire).
    ///
    /// # Errors
    /// As [`try_acquire`](Self::try_acquire).
    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire>;

    /// Makes the lease of `id` end no earlier than `ttl` from now.
    ///
    /// The answer is [`Extended`](Extension::Extended) if the lease is live and was not released
    /// under a minimum hold. Its expiry becomes `max(expiry, now + ttl)`. Otherwise the answer is
    /// [`Lost`](Extension::Lost), even if nobody else has taken the key.
    ///
    /// # Errors
    /// The backend failed.
    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension>;

    /// Releases the lease of `id`. If the id holds nothing (yet), it is given up, and never granted
    /// later.
    ///
    /// The answer is [`Released`](Release::Released) if the lease was live, and the key goes to the
    /// next waiter. With a minimum hold the expiry becomes `max(now, granted + min_hold)` instead,
    /// and the lease can be neither extended nor revived. But if the backend knows that no caller
    /// got the grant, the lease ends at once.
    ///
    /// If no lease of `id` was live, the answer is [`NotHeld`](Release::NotHeld). The leases of
    /// other ids are never touched. Repeating a release is harmless.
    ///
    /// # Errors
    /// The backend failed.
    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release>;

    /// Reads the key at one instant: live leases and waiters. This grants the key to nobody.
    ///
    /// # Errors
    /// The backend failed.
    async fn inspect(&self, key: &LockKey) -> Result<KeyState>;

    /// What this backend can do, and how precise its expiry is.
    fn capabilities(&self) -> Capabilities;

    /// The clock, randomness and tasks that this backend uses. A [`Locker`](crate::Locker) uses the
    /// same ones, so that both have the same time.
    fn runtime(&self) -> &Runtime;

    /// Several operations in one round trip, if the backend can.
    fn batch(&self) -> Option<&dyn BatchBackend>;

    /// Administration, if the backend can.
    fn admin(&self) -> Option<&dyn AdminBackend>;

    /// Making a writer a reader, and giving some permits back, if the backend can.
    fn downgrader(&self) -> Option<&dyn DowngradeBackend>;

    /// Reads the key at one instant, in totals, at a constant cost. This grants the key to nobody.
    /// By default it calls [`inspect`](Self::inspect), and costs as much.
    ///
    /// # Errors
    /// The backend failed.
    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        Ok(KeySummary::from(&self.inspect(key).await?))
    }

    /// Checks whether a lock can be taken now, for [`Locker::health`](crate::Locker::health). It
    /// changes nothing. The default is [`HealthReport::of`].
    ///
    /// # Errors
    /// The error that an acquire would fail with. A quarantine is no error.
    async fn check_health(&self) -> Result<HealthReport> {
        HealthReport::of(self).await
    }

    /// `Some` for as long as a backend that connects lazily has not been connected, and so has sent
    /// no operation: since it was made, or since it closed an idle connection. The future waits a
    /// bounded time for the attempt to connect, whatever comes of it. A [`Locker`](crate::Locker)
    /// awaits it before it starts the timeout of an operation. By default that of the
    /// [inner backend](Self::inner_backend).
    fn first_connection(&self) -> Option<Connecting<'_>> {
        self.inner_backend()?.first_connection()
    }

    /// The name under which a resource checks the tokens of this key: the same for all who contend
    /// for the lock, and another for each other lock on this server. By default it is that of the
    /// [`inner_backend`](Self::inner_backend), or else the key.
    fn fence_name(&self, key: &LockKey) -> String {
        self.inner_backend().map_or_else(|| key.as_str().to_owned(), |inner| inner.fence_name(key))
    }

    /// Leaves the backend: this process is about to end. A backend that keeps a list of possible
    /// holders removes the process from it, if it holds nothing. This ends no lease, since another
    /// locker may use the same backend. Called by [`Locker::shutdown`](crate::Locker::shutdown). By
    /// default it does nothing.
    async fn sign_off(&self) {}

    /// The operation that a node of a [quorum](crate::wrap::QuorumBackend) needs, if the backend
    /// has it. By default it has not.
    fn voter(&self) -> Option<&dyn VotingBackend> {
        None
    }

    /// Moving a lease to another process, if the backend can. By default it can't.
    fn handover(&self) -> Option<&dyn HandoverBackend> {
        None
    }

    /// The backend that this one wraps, if it is a wrapper around a single one. By default it is
    /// not. This is how [`QuorumBackend::nodes`](crate::wrap::QuorumBackend::nodes) reaches a
    /// server behind wrappers.
    fn inner_backend(&self) -> Option<&dyn LockBackend> {
        None
    }
}

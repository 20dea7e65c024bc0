//! One leader at a time: an exclusive lease that is kept alive, and watched.
//!
//! [`leadership`] is what the leader holds, [`observe`] what the others see, [`mod@run`] a loop
//! that campaigns again after a loss, and [`owner`] an election as an owner lock.

// First, so that its methods come first in the API docs.
mod run;

mod leadership;
mod observe;
mod owner;
mod terms;

use std::{fmt, sync::Arc, time::Duration};

use futures::TryFutureExt as _;

pub use leadership::{Leader, Leadership};
pub use observe::LeaderChanges;

use self::owner::Owner;
use crate::{IntoLockKey, LockBackend, LockKey, LockRequest, Locker, Result};

/// An election: at most one of the candidates leads, and when it stops, the next one does. Made by
/// [`Locker::election`].
///
/// Most programs need only [`run`](Self::run) or [`run_until`](Self::run_until).
///
/// The leader holds an exclusive lease, which is renewed for as long as it leads. Its term is the
/// fencing token: each later leader has a greater one. A leader that can't renew its lease learns
/// of the loss from its own clock, before anybody else can lead. But its last work can still reach
/// a resource later. So send the term along, and let the resource refuse older ones (see
/// [`fenced`](crate::fenced)).
///
/// The other candidates wait in the backend's queue, or poll if it has none. After the
/// `max_lifetime` of the [`Config`](crate::Config) a leader's lease is not renewed any more, and
/// ends after one ttl at the most.
///
/// ```no_run
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> anyhow::Result<()> {
/// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
/// # struct Pool;
/// # let pool = Pool;
/// let election = locker.election("relay");
/// let leading = tokio::spawn(async move {
///     // The task owns the pool, and each term borrows it. A lost lease stops the work.
///     let relay = async |lease| {
///         while let Some(message) = next_message(&pool).await? {
///             send(message, &lease).await?;
///         }
///         anyhow::Ok(())
///     };
///     election.run(relay).await?
/// });
///
/// // Watch the task, so that the service does not go on without its candidate.
/// tokio::select! {
///     ended = leading => ended??,
///     () = serve_requests() => {}
/// }
/// # async fn next_message(_: &Pool) -> std::io::Result<Option<u8>> { Ok(None) }
/// # async fn send(_: u8, _: &leasehold::Lease) -> std::io::Result<()> { Ok(()) }
/// # async fn serve_requests() {}
/// # Ok(()) }
/// ```
pub struct Election<B: LockBackend + ?Sized = dyn LockBackend> {
    locker: Locker<B>,
    key: Result<LockKey>,
    ttl: Option<Duration>,
    label: Option<String>,
    family: Option<&'static str>,
    owner: Arc<Owner>,
}

impl<B: LockBackend + ?Sized> Locker<B> {
    /// The election of this name, which is a key like any other. A bad key is reported when the
    /// election is used.
    #[must_use]
    pub fn election(&self, key: impl IntoLockKey) -> Election<B> {
        Election {
            locker: self.clone(),
            key: key.into_lock_key(),
            ttl: None,
            label: None,
            family: None,
            owner: Arc::default(),
        }
    }
}

impl<B: LockBackend + ?Sized> Election<B> {
    /// How long after a leader's crash the next one leads, at the latest. The leader renews its
    /// lease after a third of this time.
    #[must_use]
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// What this candidate calls itself, which others see in [`leader`](Self::leader) and
    /// [`owner`](Self::owner()). This makes it a separate candidate: an ownership that it had stays
    /// with its other clones, and ends if there are none.
    #[must_use]
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into());
        self.owner = Arc::default();
        self
    }

    /// Shows in the metrics who leads: `leasehold_family_leases` under this name is 1 where the
    /// leader is, and 0 elsewhere.
    #[must_use]
    pub const fn family(mut self, name: &'static str) -> Self {
        self.family = Some(name);
        self
    }

    /// Waits until this candidate leads, however long that takes. Unlike [`run`](Self::run), it
    /// neither stops your work when the lease is lost, nor campaigns again.
    ///
    /// # Errors
    /// [`Invalid`](crate::ErrorKind::Invalid) for a bad key, ttl or label;
    /// [`Closed`](crate::ErrorKind::Closed) after a shutdown;
    /// [`Contended`](crate::ErrorKind::Contended) only if the `Config` has a backoff with a number
    /// of attempts; or the backend failed. [`run`](Self::run) tries again after failures that pass.
    ///
    /// # Cancellation safety
    /// The candidate withdraws, and nothing stays behind.
    pub fn campaign(&self) -> impl Future<Output = Result<Leadership<B>>> + use<B> {
        self.candidacy().wait_forever().acquire().map_ok(Leadership::new)
    }

    /// Tries once: `None` if somebody leads, or others wait to.
    ///
    /// # Errors
    /// As [`campaign`](Self::campaign).
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub fn try_campaign(&self) -> impl Future<Output = Result<Option<Leadership<B>>>> + use<B> {
        self.candidacy().try_acquire().map_ok(|guard| guard.map(Leadership::new))
    }

    /// Who leads at this moment, as the backend sees it. It may change before you read the answer.
    ///
    /// # Errors
    /// [`Invalid`](crate::ErrorKind::Invalid) for a bad key; else the backend failed.
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn leader(&self) -> Result<Option<Leader>> {
        let summary = self.locker.summary(self.key.clone()).await?;
        Ok(summary.exclusive.and_then(Leader::of))
    }

    fn erased(&self) -> Election {
        let Self { locker, key, ttl, label, family, owner } = self.clone();
        Election { locker: locker.erased(), key, ttl, label, family, owner }
    }

    fn candidacy(&self) -> LockRequest<B> {
        let mut request = self.locker.lock(self.key.clone()).keep_alive();
        if let Some(ttl) = self.ttl {
            request = request.ttl(ttl);
        }
        if let Some(family) = self.family {
            request = request.family(family);
        }
        match &self.label {
            Some(label) => request.label(label.clone()),
            None => request,
        }
    }
}

impl<B: LockBackend + ?Sized> Clone for Election<B> {
    fn clone(&self) -> Self {
        Self {
            locker: self.locker.clone(),
            key: self.key.clone(),
            ttl: self.ttl,
            label: self.label.clone(),
            family: self.family,
            owner: Arc::clone(&self.owner),
        }
    }
}

impl<B: LockBackend + ?Sized> fmt::Debug for Election<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Election")
            .field("key", &self.key)
            .field("label", &self.label)
            .finish_non_exhaustive()
    }
}

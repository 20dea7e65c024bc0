//! Leadership without a guard: the election stores the lease, and each process checks whether it is
//! the owner before it acts.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::{sync, task::unconstrained};

use super::{Election, Leadership};
use crate::{
    FencingToken, Holder, Lease, Release, Result, Timestamp,
    locker::{ClaimName, ClaimSlot},
    mutex::Mutex,
};

/// The ownership that an [`Election`] and its clones hold, if they do.
#[derive(Default)]
pub(super) struct Owner {
    /// Locked while the ownership changes, so that two clones that claim it at once don't refuse
    /// each other. It holds when the election last became the owner.
    changing: sync::Mutex<Option<Timestamp>>,
    leadership: Arc<ClaimSlot>,
    /// The label of the candidate, unless it is that of the locker.
    pub(super) label: Option<String>,
    /// The lease of the latest term of `run` or `lead`, which may be over.
    pub(super) running: Mutex<Option<Lease>>,
}

impl Election {
    /// Attempts to become the owner without waiting, and returns `true` if this election is now the
    /// owner.
    ///
    /// Ownership is leadership that is stored in the election instead of in a guard. It is renewed
    /// in the background, and claiming again as the owner returns `true`. Unlike
    /// [`run`](Self::run), this does not cancel your work when the lease is lost.
    ///
    /// It ends with [`resign_ownership`](Self::resign_ownership), or with its process, so that a
    /// restarted service becomes the owner at once:
    ///
    /// - [`Locker::shutdown`](crate::Locker::shutdown) ends it once the election is dropped, or at
    ///   its timeout.
    /// - Dropping both the election and its locker ends it, if it has lasted a second.
    /// - With glibc, the end of the main thread ends it, if that thread has used a locker.
    ///
    /// Otherwise, dropping the election and all its clones only stops the renewals, since the work
    /// may still be running. That happens before the block of
    /// `if locker.election(key).claim().await? { … }`, and logs a warning. Other candidates are
    /// kept out for the rest of the TTL, and the next claim of this locker with the same key and
    /// label continues the ownership. For longer work, keep the election in a variable, or use
    /// [`try_campaign`](Self::try_campaign).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let cron = locker.election("cron:reports").label("pod-1");
    /// let other = locker.election("cron:reports").label("pod-2");
    ///
    /// assert!(cron.claim().await?);
    /// assert!(!other.claim().await?);
    /// assert_eq!(other.owner().await?.unwrap().label(), Some("pod-1"));
    ///
    /// // Every process claims on every tick. This costs the owner no round trip, and lets
    /// // another process take over once the owner is gone.
    /// for candidate in [&cron, &other] {
    ///     if candidate.claim().await? {
    ///         // send the reports
    ///     }
    /// }
    ///
    /// assert!(!other.resign_ownership().await?, "only the owner can");
    /// assert!(cron.resign_ownership().await?);
    /// assert!(other.claim().await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`campaign`](Self::campaign).
    ///
    /// # Cancellation safety
    ///
    /// If the future is dropped, the election either is the owner or holds nothing.
    pub async fn claim(&self) -> Result<bool> {
        self.clone().claim_boxed().await
    }

    /// Returns `true` if this election is the owner, using the local clock without contacting the
    /// backend.
    ///
    /// An election is the owner after a successful [`claim`](Self::claim), and while it or a clone
    /// leads in [`run`](Self::run), [`run_until`](Self::run_until) or [`lead`](Self::lead). Each
    /// call of [`Locker::election`](crate::Locker::election) creates another candidate, for which
    /// this is `false` even in the leader's process, so clone the election that campaigns.
    ///
    /// Your process can pause right after this check. Only fencing with the
    /// [term](Self::owner_term) protects the resource in that case.
    #[must_use]
    pub fn is_owner(&self) -> bool {
        self.owner_term().is_some()
    }

    /// Returns the ownership's fencing token, or `None` if this election is not the owner.
    #[must_use]
    pub fn owner_term(&self) -> Option<FencingToken> {
        let term = |lease: &Lease| lease.is_valid().then(|| lease.token());
        let claimed = self.owner.leadership.lock().as_deref().and_then(term);
        claimed.or_else(|| self.owner.running.lock().as_ref().and_then(term))
    }

    /// Queries the backend for the current owner's label, host and process ID.
    ///
    /// # Errors
    ///
    /// See [`leader`](Self::leader).
    ///
    /// # Cancellation safety
    ///
    /// This method is cancel safe, because it only reads.
    pub async fn owner(&self) -> Result<Option<Holder>> {
        Ok(self.leader().await?.map(|leader| leader.holder))
    }

    /// Resigns a claimed ownership, and returns `true` if this election held it.
    ///
    /// That includes the ownership of a dropped election with the same locker, key and label.
    ///
    /// If a clone is in the middle of a [`claim`](Self::claim), this waits for it first. It never
    /// removes another candidate; use [`Locker::revoke`](crate::Locker::revoke) for that. It also
    /// does not end a term of [`run`](Self::run) or [`lead`](Self::lead), which ends when its body
    /// does.
    ///
    /// # Errors
    ///
    /// Returns an error if the backend fails. This election stops being the owner regardless, but
    /// if the effect is unknown, the key may stay locked until its TTL expires.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future while it waits for a clone has no effect. After that point, the release
    /// continues in the background.
    pub async fn resign_ownership(&self) -> Result<bool> {
        self.clone().resign_ownership_boxed().await
    }

    fn claim_boxed(self) -> BoxFuture<'static, Result<bool>> {
        Box::pin(async move {
            let mut claimed_at = self.owner.lock_for_change().await;
            // During a shutdown, the owner must begin no more work.
            self.locker.ensure_open(&self.key.clone()?)?;
            if self.is_owner() {
                return Ok(true);
            }

            // A lease that is over by this process's clock may still hold the key at the backend.
            let lost = self.owner.leadership.lock().take();
            if let Some(lost) = lost {
                lost.resign().await?;
            }

            let leadership = match self.locker.unpark(self.parked_name()?).await? {
                Some(guard) => Some(Leadership::new(guard)),
                None => self.try_campaign().await?,
            };
            let owns = leadership.as_ref().is_some_and(Leadership::is_leader);
            if leadership.is_some() && claimed_at.replace(self.locker.runtime().now()).is_none() {
                self.locker.register_claim(&self.owner.leadership);
            }
            *self.owner.leadership.lock() = leadership;
            Ok(owns)
        })
    }

    fn resign_ownership_boxed(self) -> BoxFuture<'static, Result<bool>> {
        Box::pin(async move {
            let _changing = self.owner.lock_for_change().await;
            let claimed = self.owner.leadership.lock().take().map(Leadership::into_guard);
            let parked = || self.locker.take_parked(&self.parked_name().ok()?);
            match claimed.or_else(parked) {
                Some(guard) => Ok(guard.release().await? == Release::Released),
                None => Ok(false),
            }
        })
    }

    /// The name under which a dropped election with this key and label leaves its ownership.
    fn parked_name(&self) -> Result<ClaimName> {
        Ok((self.key.clone()?, self.owner.label.clone()))
    }
}

impl Owner {
    pub(super) fn with_label(label: String) -> Self {
        Self {
            changing: sync::Mutex::default(),
            leadership: Arc::default(),
            label: Some(label),
            running: Mutex::default(),
        }
    }

    async fn lock_for_change(&self) -> sync::MutexGuard<'_, Option<Timestamp>> {
        // Under a `block_on` within a task, tokio's budget is never refilled.
        unconstrained(self.changing.lock()).await
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let leadership = self.leadership.lock().take();
        if let Some(leadership) = leadership.filter(Leadership::is_leader) {
            let claimed_at = self.changing.get_mut().unwrap_or_default();
            leadership.into_guard().park(self.label.take(), claimed_at);
        }
    }
}

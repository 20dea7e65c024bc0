//! The owner lock: one of many processes is the owner, and each process checks whether it is the
//! owner before it acts.

use futures::future::BoxFuture;
use tokio::{sync, task::unconstrained};

use super::{Election, Leadership};
use crate::{FencingToken, Holder, Lease, LockBackend, Release, Result, mutex::Mutex, observe};

/// The ownership that an [`Election`] and its clones hold, if they do.
#[derive(Default)]
pub(super) struct Owner {
    /// Locked while the ownership changes, so that two clones that claim it at once don't refuse
    /// each other.
    changing: sync::Mutex<()>,
    leadership: Mutex<Option<Leadership>>,
    /// The lease of the latest term of `run` or `lead`, which may be over.
    pub(super) running: Mutex<Option<Lease>>,
}

impl<B: LockBackend + ?Sized> Election<B> {
    /// Claims the ownership without waiting, and keeps it until
    /// [`resign_ownership`](Self::resign_ownership), or until this election and all its clones are
    /// dropped. Returns whether this election is the owner now, also if it was before.
    /// Unlike [`run`](Self::run), it does not stop your work when the lease is lost.
    ///
    /// Keep the election in a variable. `locker.election(key).claim().await?` drops it, and with it
    /// the ownership, before the work begins: every process would do the work. A warning is logged
    /// when an election is dropped as the owner.
    ///
    /// Call `resign_ownership` before [`Locker::shutdown`](crate::Locker::shutdown), which
    /// otherwise waits for the ownership until its timeout.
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
    /// // On every tick, in every process; an owner sends nothing for it, and when it is gone the next takes over:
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
    /// As [`campaign`](Self::campaign).
    ///
    /// # Cancellation safety
    /// Either the election is the owner, or nothing stays behind.
    #[doc(alias = "set_owner")]
    pub async fn claim(&self) -> Result<bool> {
        self.erased().claim_boxed().await
    }

    /// Whether this election is certainly the owner, by the clock at this call and without asking
    /// the backend. Your process can pause between this answer and what you do with it. Only the
    /// [`term`](Self::owner_term) protects the resource then.
    ///
    /// It is the owner after a successful [`claim`](Self::claim), and while it or a clone leads in
    /// [`run`](Self::run), [`run_until`](Self::run_until) or [`lead`](Self::lead).
    #[must_use]
    pub fn is_owner(&self) -> bool {
        self.owner_term().is_some()
    }

    /// The fencing token of the ownership, for the resource to check; `None` if this election is
    /// not the owner.
    #[must_use]
    pub fn owner_term(&self) -> Option<FencingToken> {
        let term = |lease: &Lease| lease.is_valid().then(|| lease.token());
        let claimed = self.owner.leadership.lock().as_deref().and_then(term);
        claimed.or_else(|| self.owner.running.lock().as_ref().and_then(term))
    }

    /// The current owner, as the backend sees it: the label that the owner gave itself, its host
    /// and its process.
    ///
    /// # Errors
    /// As [`leader`](Self::leader).
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn owner(&self) -> Result<Option<Holder>> {
        Ok(self.leader().await?.map(|leader| leader.holder))
    }

    /// The former name of [`claim`](Self::claim).
    ///
    /// # Errors
    /// As there.
    ///
    /// # Cancellation safety
    /// As there.
    #[cfg_attr(not(semver), doc(hidden))]
    #[deprecated(note = "it takes no owner: use `claim`")]
    pub async fn set_owner(&self) -> Result<bool> {
        self.claim().await
    }

    /// Gives the ownership up, and returns whether there was one. If a clone is just
    /// [claiming](Self::claim) it, this waits for the clone. It never ends the ownership of another
    /// candidate: [`Locker::revoke`](crate::Locker::revoke) does that. Nor does it end a term of
    /// [`run`](Self::run) or [`lead`](Self::lead), which ends with its body.
    ///
    /// # Errors
    /// The backend failed. If the effect is unknown, the ownership may last until its ttl. This
    /// election is no longer the owner in any case.
    ///
    /// # Cancellation safety
    /// If this is dropped while it waits for a clone, nothing changes. If it is dropped after that,
    /// the release goes on in the background.
    #[doc(alias = "remove_owner")]
    pub async fn resign_ownership(&self) -> Result<bool> {
        self.erased().resign_ownership_boxed().await
    }

    /// The former name of [`resign_ownership`](Self::resign_ownership).
    ///
    /// # Errors
    /// As there.
    ///
    /// # Cancellation safety
    /// As there.
    #[cfg_attr(not(semver), doc(hidden))]
    #[deprecated(note = "it removes no other owner: use `resign_ownership`")]
    pub async fn remove_owner(&self) -> Result<bool> {
        self.resign_ownership().await
    }
}

impl Election {
    fn claim_boxed(self) -> BoxFuture<'static, Result<bool>> {
        Box::pin(async move {
            let _changing = self.owner.change().await;
            if self.is_owner() {
                return Ok(true);
            }

            // A lease that is over by this process's clock may still hold the key at the backend.
            let lost = self.owner.leadership.lock().take();
            if let Some(lost) = lost {
                lost.resign().await?;
            }

            let leadership = self.try_campaign().await?;
            let owns = leadership.is_some();
            *self.owner.leadership.lock() = leadership;
            Ok(owns)
        })
    }

    fn resign_ownership_boxed(self) -> BoxFuture<'static, Result<bool>> {
        Box::pin(async move {
            let _changing = self.owner.change().await;
            let leadership = self.owner.leadership.lock().take();
            match leadership {
                Some(leadership) => Ok(leadership.resign().await? == Release::Released),
                None => Ok(false),
            }
        })
    }
}

impl Owner {
    async fn change(&self) -> sync::MutexGuard<'_, ()> {
        // Under a `block_on` within a task, tokio's budget is never refilled.
        unconstrained(self.changing.lock()).await
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        if let Some(leadership) = self.leadership.lock().as_ref()
            && leadership.is_leader()
        {
            observe::dropped_as_owner(leadership.key());
        }
    }
}

//! A lease that is held, and until when its holder may believe in it.

use std::{
    fmt,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold::{
    __internal::Mutex, Error, FencingToken, LeaseId, LockKey, Release, Timestamp,
    backend::AcquireRequest,
};

use super::{FacadeBug, Holder};

/// The guard of a lease. Dropping it releases the lease in the background.
pub struct Held {
    pub(super) lease: Arc<Lease>,
    released: bool,
}

/// What the guard and its keeper share.
pub(super) struct Lease {
    pub(super) holder: Holder,
    pub(super) request: AcquireRequest,
    pub(super) token: FencingToken,
    /// Whether the keeper renews the lease.
    pub(super) renews: bool,
    belief: Mutex<Belief>,
}

#[derive(Clone, Copy, Debug)]
struct Belief {
    until: Timestamp,
    /// The same instant on the wall clock.
    wall: Timestamp,
    /// Whether the lease was lost or released.
    over: bool,
}

impl Held {
    pub(super) fn new(
        holder: &Holder,
        request: &AcquireRequest,
        token: FencingToken,
        since: Timestamp,
        renews: bool,
    ) -> Self {
        let nothing = Belief { until: Timestamp::ORIGIN, wall: Timestamp::ORIGIN, over: false };
        let lease = Lease {
            holder: holder.clone(),
            request: request.clone(),
            token,
            renews,
            belief: Mutex::new(nothing),
        };
        lease.prolong(since);
        Self { lease: Arc::new(lease), released: false }
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.lease.key()
    }

    /// The fencing token.
    #[must_use]
    pub fn token(&self) -> FencingToken {
        self.lease.token
    }

    /// Whether the holder may believe in the lease now.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.lease.believed_until().is_some()
    }

    /// Returns a function that says until when the holder believes in the lease. It can be called
    /// at any time, also after the guard is gone.
    pub fn belief(&self) -> impl Fn() -> Option<Timestamp> + Send + 'static {
        let lease = Arc::clone(&self.lease);
        move || lease.believed_until()
    }

    /// Releases the lease, and waits for the answer.
    ///
    /// # Errors
    /// Those of the backend. The lease then ends with its ttl.
    pub async fn release(mut self) -> Result<Release, Error> {
        self.released = true;
        let lease = Arc::clone(&self.lease);
        if !lease.holder.has(FacadeBug::BelievesUntilReleaseAnswered) {
            lease.end();
        }
        let answer = lease.holder.backend.release(lease.key(), lease.id()).await;
        lease.end();
        answer
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let (lease, holder) = (&self.lease, &self.lease.holder);
        if self.released || holder.has(FacadeBug::RenewsAfterDrop) && lease.renews {
            return;
        }
        lease.end();
        if !holder.has(FacadeBug::DroppedLeaseStays) {
            holder.give_up(lease.key().clone(), lease.id());
        }
    }
}

impl Lease {
    pub(super) fn key(&self) -> &LockKey {
        self.request.key()
    }

    pub(super) const fn id(&self) -> LeaseId {
        self.request.id()
    }

    /// Makes the lease valid for a whole ttl from `since` on.
    pub(super) fn prolong(&self, since: Timestamp) {
        let validity = self.holder.validity();
        let until = since + validity;
        let left = until.since(self.holder.runtime.now());
        let mut belief = self.belief();
        belief.until = belief.until.max(until);
        belief.wall = belief.wall.max(self.holder.wall.now() + left);
    }

    /// Ends the lease for its holder, because it was lost or is released.
    pub(super) fn end(&self) {
        self.belief().over = true;
    }

    /// Until when the holder believes in the lease, on the monotonic clock. `None` if it does not.
    pub(super) fn believed_until(&self) -> Option<Timestamp> {
        let (holder, belief) = (&self.holder, *self.belief());
        let now = holder.runtime.now();
        let until = if holder.has(FacadeBug::DeadlineOnWallClock) {
            now + belief.wall.since(holder.wall.now())
        } else if self.outlasts_its_end() {
            belief.until.max(next_tick(now))
        } else {
            belief.until
        };
        (!belief.over && now < until).then_some(until)
    }

    /// Whether a bug keeps the lease valid after its end, until a timer or a refused renewal ends
    /// it.
    fn outlasts_its_end(&self) -> bool {
        let by_renewal = self.holder.has(FacadeBug::LossToldByRenewalOnly) && self.renews;
        by_renewal || self.holder.has(FacadeBug::ValidityByTimer)
    }

    /// When the timer of the keeper fires next: at the end of the lease. `None` if the lease is
    /// over.
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        if self.holder.has(FacadeBug::ValidityByTimer) {
            let belief = *self.belief();
            let now = self.holder.runtime.now();
            return (!belief.over && now < belief.until).then_some(belief.until);
        }
        self.believed_until()
    }

    fn belief(&self) -> MutexGuard<'_, Belief> {
        self.belief.lock()
    }
}

/// The end that a lease without an end reports: a little later than now, so that the simulator soon
/// checks the lease again.
fn next_tick(now: Timestamp) -> Timestamp {
    const TICK: Duration = Duration::from_millis(20);
    let tick = u64::try_from(TICK.as_nanos()).unwrap_or(1);
    Timestamp::from_nanos((now.as_nanos() / tick + 1).saturating_mul(tick))
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Held").field("token", &self.token()).finish_non_exhaustive()
    }
}

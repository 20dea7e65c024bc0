//! The transition function of the lease model.

use std::sync::Arc;

use super::expiry::{from_now, is_live, release};
use super::{LiveLease, LockState};
use leasehold_testkit::history::{Policy, Slack};
use leasehold_testkit::{
    __internal::offer_span,
    history::{Call, LeaseRequest, Mode, Outcome},
};

/// The specification of leases, for a given clock tolerance and set of guarantees.
#[derive(Clone, Copy, Debug, Default)]
pub struct LockModel {
    /// How the backend's clock may differ from the recorder's.
    pub slack: Slack,
    /// The optional guarantees to enforce.
    pub policy: Policy,
}

/// What is known about the queue of the keys that an operation touches. The operation itself is not
/// counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueView {
    /// The number of requests that may be waiting.
    pub possible: usize,
    /// The number of requests that are definitely waiting.
    pub certain: usize,
    /// Whether a request is definitely queued ahead of this operation.
    pub ahead: bool,
}

/// What an operation did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepEffect<'a> {
    /// It had this outcome.
    Outcome(&'a Outcome),
    /// Its outcome is unknown, but it took effect. For an acquire or a `revoke_lease`, this has the
    /// token, or `None` if no response contains it.
    Effect(Option<u64>),
}

impl LockModel {
    /// Returns the states that can follow if `call` has `effect` at `now`, in nanoseconds on the
    /// recorder's clock. An empty result means that this is impossible.
    ///
    /// For a wait that timed out, this only checks that the key was contended. The waiter may also
    /// have been granted a lease and abandoned it, see [`grant`](Self::grant) and
    /// [`leave`](Self::leave).
    #[must_use]
    pub fn step(
        &self,
        state: &LockState,
        now: i64,
        call: &Call,
        effect: StepEffect<'_>,
        queue: QueueView,
    ) -> Vec<LockState> {
        let mut next = Vec::new();
        for state in state.at(now) {
            self.apply(&state, now, call, effect, queue, &mut next);
        }

        next.sort();
        next.dedup();
        next
    }

    /// Applies a call to a state in which all leases are live, and pushes the results onto `next`.
    fn apply(
        &self,
        state: &LockState,
        now: i64,
        call: &Call,
        effect: StepEffect<'_>,
        queue: QueueView,
        next: &mut Vec<LockState>,
    ) {
        match (call, effect) {
            (Call::TryAcquire(request) | Call::Acquire { request, .. }, effect) => match effect {
                StepEffect::Outcome(Outcome::Granted { token, ttl_ns }) => {
                    let token = Some(*token);
                    let waits = call.waits();
                    let mut granted = Vec::new();
                    self.apply_grant(
                        state,
                        now,
                        request,
                        token,
                        *ttl_ns,
                        waits,
                        queue,
                        &mut granted,
                    );
                    next.extend(granted.into_iter().map(|state| delivered(state, request)));
                }
                StepEffect::Effect(token) => {
                    let ttl_ns = request.ttl_ns;
                    self.apply_grant(state, now, request, token, ttl_ns, call.waits(), queue, next);
                }
                StepEffect::Outcome(Outcome::Held { reason }) => {
                    if self.may_reject(state, request, Some(*reason), queue) {
                        next.push(state.clone());
                    }
                }
                StepEffect::Outcome(Outcome::TimedOut) => {
                    if self.may_reject(state, request, None, queue) {
                        next.push(state.clone());
                    }
                }
                StepEffect::Outcome(_) => {}
            },

            (Call::Extend { lease, key, ttl_ns }, effect) => {
                let held = state.held(key, lease).is_some();
                match effect {
                    StepEffect::Outcome(Outcome::Lost) if !held => next.push(state.clone()),
                    StepEffect::Outcome(Outcome::Extended) | StepEffect::Effect(_) if held => {
                        let keys = std::slice::from_ref(key);
                        next.push(self.renewed(state, now, keys, lease, *ttl_ns));
                    }
                    _ => {}
                }
            }

            (Call::Downgrade { lease, key }, effect) => {
                let held = state.held(key, lease).is_some();
                match effect {
                    StepEffect::Outcome(Outcome::Lost) if !held => next.push(state.clone()),
                    StepEffect::Outcome(Outcome::Downgraded) | StepEffect::Effect(_) if held => {
                        next.extend(downgraded(state, key, lease));
                    }
                    _ => {}
                }
            }

            (Call::Release { lease, key }, effect) => {
                let held = state.held(key, lease).is_some();
                match effect {
                    StepEffect::Outcome(Outcome::NotHeld) if !held => {
                        let mut state = state.clone();
                        state.dead.insert((Arc::clone(key), Arc::clone(lease)));
                        next.push(state);
                    }
                    StepEffect::Outcome(Outcome::Released) | StepEffect::Effect(_) if held => {
                        release(state, now, std::slice::from_ref(key), lease, next);
                    }
                    _ => {}
                }
            }

            (Call::Inspect { key }, StepEffect::Outcome(Outcome::State { leases, waiters })) => {
                let count_matches =
                    waiters.is_none_or(|count| (queue.certain..=queue.possible).contains(&count));
                if count_matches && let Some(state) = self.apply_inspect(state, now, key, leases) {
                    next.push(state);
                }
            }

            (Call::Revoke { key }, effect) => {
                // A backend may or may not count leases that only have their minimum hold left.
                let all = state.on(key).count();
                let unreleased = state.on(key).filter(|(_, lease)| !lease.released).count();
                let fits = match effect {
                    StepEffect::Outcome(Outcome::Revoked { leases }) => {
                        (unreleased..=all).contains(leases)
                    }
                    StepEffect::Effect(_) => true,
                    StepEffect::Outcome(_) => false,
                };
                if fits {
                    let mut state = state.clone();
                    state.leases.retain(|(lease_key, _), _| lease_key != key);
                    next.push(state);
                }
            }

            (Call::RevokeLease { key, token }, effect) => {
                next.extend(after_revoke_lease(state, key, *token, effect));
            }

            _ => {}
        }
    }

    /// Returns the states after a grant that no response shows, to a waiter that later timed out or
    /// whose outcome is unknown.
    #[must_use]
    pub fn grant(
        &self,
        state: &LockState,
        now: i64,
        request: &LeaseRequest,
        token: Option<u64>,
        queue: QueueView,
    ) -> Vec<LockState> {
        let mut next = Vec::new();
        for state in state.at(now) {
            if request.keys.iter().all(|key| state.renewable(key, &request.lease).is_none()) {
                let ttl_ns = request.ttl_ns;
                self.apply_grant(&state, now, request, token, ttl_ns, true, queue, &mut next);
            }
        }
        next
    }

    /// Returns the states after an [offer](Slack::offer) to a waiter, which must renew it before
    /// returning.
    pub(crate) fn offer(
        &self,
        state: &LockState,
        now: i64,
        request: &LeaseRequest,
        token: Option<u64>,
        queue: QueueView,
    ) -> Vec<LockState> {
        let Some(ends) = offer_span(&self.slack, request.ttl_ns) else { return Vec::new() };

        let mut next = self.grant(state, now, request, token, queue);
        for ((key, name), lease) in next.iter_mut().flat_map(|state| &mut state.leases) {
            if *name == request.lease && request.keys.contains(key) {
                lease.ends = from_now(now, ends);
            }
        }
        next
    }

    /// Returns the states after a caller has released its id, whether or not its acquire was
    /// granted.
    #[must_use]
    pub fn give_up(&self, state: &LockState, now: i64, request: &LeaseRequest) -> Vec<LockState> {
        let mut next = Vec::new();
        for state in state.at(now) {
            release(&state, now, &request.keys, &request.lease, &mut next);
        }
        next
    }

    /// Returns the states after a waiter has left without receiving a grant.
    ///
    /// Any lease that it got ends at once, and its id gets a tombstone. No minimum hold delays
    /// this, because the hold only begins when the caller receives the grant.
    #[must_use]
    pub fn leave(&self, state: &LockState, now: i64, request: &LeaseRequest) -> Vec<LockState> {
        let mut next = state.at(now);
        for state in &mut next {
            for key in &request.keys {
                let name = (Arc::clone(key), Arc::clone(&request.lease));
                if state.held(key, &request.lease).is_some() {
                    state.leases.remove(&name);
                }
                state.dead.insert(name);
            }
        }
        next
    }

    /// Applies a successful acquire, either as a new grant or as a retry for a live lease.
    #[expect(clippy::too_many_arguments, reason = "a grant has this many parts; private")]
    fn apply_grant(
        &self,
        state: &LockState,
        now: i64,
        request: &LeaseRequest,
        token: Option<u64>,
        ttl_ns: u64,
        waits: bool,
        queue: QueueView,
        next: &mut Vec<LockState>,
    ) {
        let held: Vec<&LiveLease> =
            request.keys.iter().filter_map(|key| state.renewable(key, &request.lease)).collect();
        if held.is_empty() {
            if !queue.ahead && self.is_grantable(state, request) {
                next.extend(self.with_new_lease(state, now, request, token, ttl_ns));
            }
            return;
        }

        // A retry renews its lease. A waiter may also return it unchanged.
        let same_grant = |lease: &&LiveLease| {
            lease.mode == request.mode && lease.permits == request.permits && lease.token == token
        };
        if held.len() == request.keys.len() && held.iter().all(same_grant) {
            next.push(self.renewed(state, now, &request.keys, &request.lease, ttl_ns));
            if waits && is_live(state, request) {
                next.push(state.clone());
            }
        }
    }

    /// Whether nothing but the queue prevents a grant under a new token.
    fn is_grantable(&self, state: &LockState, request: &LeaseRequest) -> bool {
        let has_tombstone = self.policy.tombstones && state.is_dead(request);
        let has_own_lease =
            request.keys.iter().any(|key| state.on(key).any(|(name, _)| *name == request.lease));
        !has_tombstone
            && !has_own_lease
            && request.keys.iter().all(|key| state.compatible(key, request))
    }

    /// Returns the state with a new lease, or `None` if its token does not increase. An unknown
    /// token takes the smallest free value.
    fn with_new_lease(
        &self,
        state: &LockState,
        now: i64,
        request: &LeaseRequest,
        token: Option<u64>,
        ttl_ns: u64,
    ) -> Option<LockState> {
        let last = request.keys.iter().filter_map(|key| state.last_token.get(key)).max();
        let last = last.copied().unwrap_or(0);
        let value = token.unwrap_or_else(|| last.saturating_add(1));
        if value <= last {
            return None;
        }

        let mut state = state.clone();
        let holds =
            (request.min_hold_ns > 0).then(|| from_now(now, self.slack.span(request.min_hold_ns)));
        for key in &request.keys {
            state.last_token.insert(Arc::clone(key), value);
            let lease = LiveLease {
                token,
                mode: request.mode,
                permits: request.permits,
                ends: from_now(now, self.slack.span(ttl_ns)),
                holds,
                released: false,
                is_undelivered: holds.is_some(),
            };
            state.leases.insert((Arc::clone(key), Arc::clone(&request.lease)), lease);
        }

        Some(state)
    }

    /// Returns the state after a renewal, which never shortens a lease.
    fn renewed(
        &self,
        state: &LockState,
        now: i64,
        keys: &[Arc<str>],
        lease: &Arc<str>,
        ttl_ns: u64,
    ) -> LockState {
        let mut state = state.clone();
        let ends = from_now(now, self.slack.span(ttl_ns));

        for key in keys {
            if let Some(lease) = state.leases.get_mut(&(Arc::clone(key), Arc::clone(lease))) {
                // The lease had expired, and only its minimum hold was left.
                if std::mem::take(&mut lease.released) {
                    lease.holds = Some(std::mem::replace(&mut lease.ends, ends));
                }
                lease.ends.lo = lease.ends.lo.max(ends.lo);
                lease.ends.hi = lease.ends.hi.max(ends.hi);
            }
        }
        state
    }
}

/// Returns the states after a `revoke_lease`. If its outcome is unknown and no response contains
/// its token, it may have ended any lease without a known token.
fn after_revoke_lease(
    state: &LockState,
    key: &Arc<str>,
    token: u64,
    effect: StepEffect<'_>,
) -> Vec<LockState> {
    let is_named = |lease: &LiveLease| {
        lease.token.map_or(effect == StepEffect::Effect(None), |known| known == token)
    };
    let mut named = state.on(key).filter(|(_, lease)| is_named(lease));
    let without = |(name, _): (&Arc<str>, _)| {
        let mut state = state.clone();
        state.leases.remove(&(Arc::clone(key), Arc::clone(name)));
        state
    };

    match effect {
        StepEffect::Outcome(Outcome::Revoked { leases: 0 }) if named.next().is_none() => {
            vec![state.clone()]
        }
        StepEffect::Outcome(Outcome::Revoked { leases: 1 }) | StepEffect::Effect(_) => {
            named.map(without).collect()
        }
        StepEffect::Outcome(_) => Vec::new(),
    }
}

/// Returns the state after a response has returned the grant for a request.
fn delivered(mut state: LockState, request: &LeaseRequest) -> LockState {
    for ((key, name), lease) in &mut state.leases {
        lease.is_undelivered &= *name != request.lease || !request.keys.contains(key);
    }
    state
}

/// Returns the state after a downgrade. An exclusive lease becomes a read lock, and a read lock
/// stays one. Other shared leases cannot be downgraded, and yield `None`.
fn downgraded(state: &LockState, key: &Arc<str>, lease: &Arc<str>) -> Option<LockState> {
    let mut state = state.clone();
    let live = state.leases.get_mut(&(Arc::clone(key), Arc::clone(lease)))?;
    let is_read_lock = live.mode == Mode::Shared { limit: None } && live.permits == 1;
    if live.mode != Mode::Exclusive && !is_read_lock {
        return None;
    }

    live.mode = Mode::Shared { limit: None };
    live.permits = 1;
    Some(state)
}

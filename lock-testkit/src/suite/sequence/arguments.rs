//! Turns the verb of a step into a call with random arguments, and describes it for the report.

use leasehold::{
    Capability, FencingToken, Limit, LockKey, Mode, Timestamp, Ttl,
    backend::{AcquireRequest, ExtendRequest, ResumeRequest},
};

use super::{
    player::Player,
    step::{KEY_COUNT, Rng, Verb},
};
use crate::{
    call::Request,
    suite::trial::{expect_ok, ttl, with_min_hold, with_mode},
};

/// Suffixes for holder labels. Some contain characters that a backend might use as separators.
const LABEL_SUFFIXES: [&str; 5] = ["", "", " (a:b|c;d)", "", " \"é\\日,{}'"];

/// What a call acts on: an earlier request, which need not have been granted, and one of its keys.
#[derive(Clone, PartialEq)]
pub(super) struct Target {
    pub(super) key: LockKey,
    pub(super) request: AcquireRequest,
}

impl Target {
    pub(super) fn first_key(request: AcquireRequest) -> Self {
        Self { key: request.key().clone(), request }
    }
}

/// A call, and its line in the report.
pub(super) struct DescribedCall {
    pub(super) call: Request,
    pub(super) description: String,
}

pub(super) fn semaphore_mode(limit: u32) -> Mode {
    Mode::Shared { limit: expect_ok(Limit::new(limit)) }
}

impl Player<'_> {
    /// Returns the leases that are live in the model.
    pub(super) fn live_leases(&self) -> Vec<Target> {
        let live_on = |key: &LockKey| {
            let leases = self.model.inspect(key).leases;
            let is_live = |request: &&AcquireRequest| {
                leases.iter().any(|lease| lease.holder == *request.holder())
            };
            let requests = self.requests.iter().filter(is_live);
            requests
                .map(|request| Target { key: key.clone(), request: request.clone() })
                .collect::<Vec<_>>()
        };
        self.keys.iter().flat_map(live_on).collect()
    }

    /// Picks the target of a call. It is usually a live lease whose mode suits `verb`, and
    /// sometimes one that was rejected or has ended.
    pub(super) fn random_target(&self, rng: &mut Rng, verb: Verb) -> Option<Target> {
        let mut leases = self.live_leases();
        let suits_verb = |Target { request, .. }: &Target| match verb {
            Verb::KeepPermits => request.permits() > 1,
            Verb::Downgrade | Verb::Raise | Verb::Resume => request.mode().is_exclusive(),
            _ => true,
        };

        if leases.is_empty() || rng.one_in(6) {
            let is_waiting = |request: &&AcquireRequest| {
                self.waiters.iter().any(|waiter| waiter.request.id() == request.id())
            };
            let others = self.requests.iter().filter(|request| !is_waiting(request));
            leases = others.cloned().map(Target::first_key).collect();
        } else if leases.iter().any(suits_verb) && !rng.one_in(5) {
            leases.retain(suits_verb);
        }

        leases.get(rng.below(leases.len())).cloned()
    }

    /// Picks 50% to 100% of the long TTL. The values are far enough apart to expose a mix-up even
    /// on a slow backend, and some are not round.
    pub(super) fn random_ttl(&self, rng: &mut Rng) -> Ttl {
        let parts = rng.choose([50_000, 50_000, 50_001, 75_000, 77_777, 100_000]);
        ttl(self.trial.long_ttl().get() / 100_000 * parts)
    }

    /// Generates a request for one key, without a minimum hold.
    pub(super) fn random_request(&mut self, rng: &mut Rng) -> AcquireRequest {
        self.random_request_with(rng, false, false)
    }

    /// Generates a request, optionally with two keys or a minimum hold if those are supported.
    fn random_request_with(
        &mut self,
        rng: &mut Rng,
        several_keys: bool,
        min_hold: bool,
    ) -> AcquireRequest {
        let trial = self.trial;
        let first = rng.below(KEY_COUNT);
        let count = if several_keys && trial.has(Capability::SeveralKeys) { 2 } else { 1 };
        let keys: Vec<_> = self.keys.iter().cycle().skip(first).take(count).cloned().collect();

        let request = trial.multi_key_request(&keys, self.random_ttl(rng));
        let mut request =
            self.with_supported_mode(request, self.random_mode(first, rng), rng.choose([1, 2, 3]));
        if min_hold && trial.has(Capability::MinHold) {
            request = with_min_hold(request, self.random_ttl(rng).get());
        }
        self.register(request)
    }

    /// Picks a mode for the key at `index`. Each key has a usual mode, so leases often share it.
    pub(super) fn random_mode(&self, index: usize, rng: &mut Rng) -> Mode {
        let usual = [Mode::Exclusive, semaphore_mode(6), Mode::READ][index];
        rng.choose([usual, usual, usual, usual, Mode::Exclusive, Mode::READ, semaphore_mode(4)])
    }

    /// Sets the mode and permits of `request`, unless the backend has no shared leases.
    pub(super) fn with_supported_mode(
        &self,
        request: AcquireRequest,
        mode: Mode,
        permits: u32,
    ) -> AcquireRequest {
        let shared = self.trial.has(Capability::Shared) && !mode.is_exclusive();
        if shared { with_mode(request, mode, permits) } else { request }
    }

    /// Gives `request` a numbered holder label, and records it as a target for later calls.
    pub(super) fn register(&mut self, request: AcquireRequest) -> AcquireRequest {
        let number = self.requests.len() + 1;
        let suffix = LABEL_SUFFIXES[number % LABEL_SUFFIXES.len()];
        let holder = leasehold::Holder::new(format!("lease {number}{suffix}"));
        let request = request.with_holder(expect_ok(holder));

        self.requests.push(request.clone());
        request
    }

    /// Generates a call for `verb`. Returns `None` if it is unsupported or has no target.
    pub(super) fn random_call(&mut self, verb: Verb, rng: &mut Rng) -> Option<DescribedCall> {
        if verb == Verb::Try {
            let several_keys = rng.one_in(5);
            let min_hold = rng.one_in(6);
            let request = self.random_request_with(rng, several_keys, min_hold);
            return Some(self.try_acquire_call(request));
        }

        let target = self.random_target(rng, verb)?;
        let extra_count = if verb == Verb::ExtendMany { rng.below(5) } else { 0 };
        let mut extra_targets: Vec<_> =
            (0..extra_count).filter_map(|_| self.random_target(rng, verb)).collect();
        if self.has_restarts {
            // A client that restores its leases after a restart knows only its own renewals.
            extra_targets
                .retain(|other| self.trial.share_client(other.request.id(), target.request.id()));
        }

        self.build_call(verb, &target, &extra_targets, rng)
    }

    pub(super) fn try_acquire_call(&self, request: AcquireRequest) -> DescribedCall {
        let description = format!("try_acquire {}", self.describe_request(&request));
        DescribedCall { call: Request::TryAcquire(request), description }
    }

    pub(super) fn release_call(&self, Target { key, request }: &Target) -> DescribedCall {
        let description = format!("release {} on {}", request.holder(), self.key_name(key));
        DescribedCall { call: Request::Release { key: key.clone(), id: request.id() }, description }
    }

    /// Builds the call for `verb` on `target`, and in a batch also on `extra_targets`. Returns
    /// `None` if the backend or the target does not support it.
    pub(super) fn build_call(
        &mut self,
        verb: Verb,
        target: &Target,
        extra_targets: &[Target],
        rng: &mut Rng,
    ) -> Option<DescribedCall> {
        let trial = self.trial;
        let backend = &*trial.backend;
        let request = &target.request;
        let (lease, name) = self.extension(target, rng);
        let ExtendRequest { key, id, ttl } = lease.clone();

        let (call, description) = match verb {
            // A backend need not remember an id whose lease was revoked.
            Verb::Retry if self.live_leases().iter().any(|live| live.request == *request) => {
                if request.keys().len() != 1 {
                    return None;
                }
                let DescribedCall { call, description } = self.try_acquire_call(request.clone());
                (call, description + " again")
            }
            Verb::Extend => (Request::Extend(lease), format!("extend {name} by {ttl}")),
            Verb::ExtendMany if backend.batch().is_some() => {
                let unknown = rng.choose([0, 0, 0, 0, 0, 0, 20, 70]);
                let mut description = format!("extend_many {unknown} unknown ids, {name} by {ttl}");
                let unknown =
                    (0..unknown).map(|_| ExtendRequest { id: trial.new_id(), ..lease.clone() });
                let mut leases: Vec<_> = unknown.chain([lease.clone()]).collect();
                for (lease, name) in extra_targets.iter().map(|target| self.extension(target, rng))
                {
                    description += &format!(", {name} by {}", lease.ttl);
                    leases.push(lease);
                }

                let deadline = rng.choose([Timestamp::MAX, trial.far_deadline()]);
                (Request::ExtendMany { leases, deadline }, description)
            }
            Verb::Downgrade if backend.downgrader().is_some() => {
                (Request::Downgrade { key, id }, format!("downgrade {name}"))
            }
            Verb::KeepPermits if backend.downgrader().is_some() => {
                let permits = rng.choose([1, 1, 2, 3]);
                (
                    Request::KeepPermits { key, id, permits },
                    format!("keep_permits {permits} of {name}"),
                )
            }
            Verb::Raise if backend.voter().is_some() => {
                let delta = rng.choose([-1, 0, 1, 1_000_000, 1_000_000]);
                let token = self.observed.token(&key, request.holder())?;
                let token = FencingToken::new(token.get().saturating_add_signed(delta))?;
                (Request::Raise { key, id, token }, format!("raise {name} by {delta}"))
            }
            Verb::Detach if backend.handover().is_some() && request.keys().len() == 1 => {
                self.handed_over.push(target.clone());
                (Request::Detach(lease), format!("detach {name} for {ttl}"))
            }
            Verb::Resume if backend.handover().is_some() && request.keys().len() == 1 => {
                self.handed_over.push(target.clone());
                let to = self.register(trial.request(&key, ttl));
                let description = format!("resume {name} as {}", self.describe_request(&to));
                (Request::Resume(expect_ok(ResumeRequest::new(id, to))), description)
            }
            Verb::Release => (Request::Release { key, id }, format!("release {name}")),
            Verb::Revoke if backend.admin().is_some() => {
                let description = format!("revoke {}", self.key_name(&key));
                (Request::Revoke(key), description)
            }
            Verb::RevokeLease if backend.admin().is_some() => {
                let token = self.observed.token(&key, request.holder())?;
                self.model.learn_token(&key, token, request.holder());
                self.revoked.insert(id);
                (Request::RevokeLease { key, token }, format!("revoke_lease {name}"))
            }
            _ => return None,
        };

        Some(DescribedCall { call, description })
    }

    /// Returns an extension of the target with a random TTL, and the target's name in the report.
    fn extension(
        &self,
        Target { key, request }: &Target,
        rng: &mut Rng,
    ) -> (ExtendRequest, String) {
        let name = format!("{} on {}", request.holder(), self.key_name(key));
        (ExtendRequest { key: key.clone(), id: request.id(), ttl: self.random_ttl(rng) }, name)
    }

    pub(super) fn describe_request(&self, request: &AcquireRequest) -> String {
        let keys: Vec<_> = request.keys().iter().map(|key| self.key_name(key)).collect();
        let min_hold = request.min_hold().map(|min_hold| format!(", minimum hold {min_hold:?}"));
        format!(
            "{} on {} ({:?}, {} permits, ttl {}{})",
            request.holder(),
            keys.join(" and "),
            request.mode(),
            request.permits(),
            request.ttl(),
            min_hold.unwrap_or_default()
        )
    }
}

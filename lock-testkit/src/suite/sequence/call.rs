//! Makes the calls of a sequence, to the backend and to the reference.

use std::{pin::pin, sync::Arc};

use futures::{FutureExt as _, poll};
use leasehold::{
    AcquireRequest, Capability, ExtendRequest, FencingToken, LeaseId, Limit, LockBackend, LockKey,
    Mode, Result as LockResult, Resume, ResumeRequest, Timestamp, Ttl,
};

use super::{
    compare::{Both, Waiter},
    step::{Dice, KEYS, Step, Verb},
};
use crate::{
    call::{Request, Response, unsupported},
    suite::trial::{Trial, expect_ok, holding, in_mode, ttl},
};

/// One run of a sequence.
pub(super) struct Player<'a> {
    trial: &'a Trial,
    both: Both<'a>,
    began: Timestamp,
    /// Every request so far. Reports call a lease by its number here.
    requests: Vec<AcquireRequest>,
    /// The calls so far, in words.
    pub(super) calls: Vec<String>,
}

/// A call that does not wait.
enum Call {
    Request(Request),
    /// With the token for the backend, and the one for the reference.
    Raise(LockKey, LeaseId, [FencingToken; 2]),
    Detach(ExtendRequest),
    Resume(ResumeRequest),
}

impl<'a> Player<'a> {
    pub(super) fn new(trial: &'a Trial) -> Self {
        let (both, began) = (Both::new(trial), trial.now());
        Self { trial, both, began, requests: Vec::new(), calls: Vec::new() }
    }

    /// Whether a lease may have run out, so that the rest of the sequence proves nothing.
    pub(super) fn is_late(&self) -> bool {
        self.trial.now().since(self.began) > self.trial.long().get() * 9 / 20
    }

    /// Makes the call, if the backend has it, and compares.
    pub(super) async fn play(&mut self, Step { verb, mut dice }: Step) -> Result<(), String> {
        let (trial, dice) = (self.trial, &mut dice);
        match verb {
            Verb::Wait if trial.has(Capability::Queue) => {
                let request = self.request(dice, false, false);
                self.calls.push(format!("acquire {}", self.terms(&request)));
                let waiter = Waiter::start(trial, Arc::clone(&self.both.reference), request);
                self.both.waiters.push(waiter);
            }
            Verb::CancelWait if !self.both.waiters.is_empty() => {
                let waiter = self.both.waiters.remove(dice.below(self.both.waiters.len()));
                self.calls.push(format!("drop the acquire of {}", waiter.request.holder()));
                self.both.waited = true;
            }
            Verb::List if trial.has(Capability::Admin) => {
                let page = dice.among([1, 2, 100]);
                self.calls.push(format!("list, {page} a page"));
                self.both.compare_listing(page).await?;
            }
            _ => {
                let Some((call, words)) = self.call(verb, dice) else { return Ok(()) };
                self.make(&call, words, dice).await?;
            }
        }
        trial.pass_exactly(trial.long().get() / 5_000).await;
        self.both.compare_keys(self.began).await?;
        self.both.compare_notices(&self.requests)
    }

    /// Makes a call. Some are first dropped after a few polls, and must still be safe to repeat.
    async fn make(
        &mut self,
        call: &Call,
        mut words: String,
        dice: &mut Dice,
    ) -> Result<(), String> {
        let backend = &*self.trial.backend;
        // A late copy of a try or of a revocation could hit a later state of the key.
        let repeatable =
            !matches!(call, Call::Request(Request::TryAcquire(_) | Request::Revoke(_)));
        let dropped = repeatable && dice.one_in(5);
        if dropped {
            let polls = dice.below(3);
            words += &format!(" (first dropped after {polls} polls)");
            let mut first = pin!(call.send_to(backend, 0));
            for _ in 0..polls {
                if poll!(first.as_mut()).is_ready() {
                    break;
                }
                self.trial.settle().await;
            }
        }
        self.calls.push(words);
        if let Call::Request(Request::Revoke(key)) = call {
            let revoked = self.live().into_iter().filter(|(of, _)| of == key);
            let revoked: Vec<_> = revoked.map(|(_, request)| request.id()).collect();
            self.both.revoked.extend(revoked);
        }
        let answer = words_of(call.send_to(backend, 0).await);
        if answer == "Unsupported" && matches!(call, Call::Request(Request::KeepPermits { .. })) {
            return Ok(());
        }
        let expected = words_of(call.send_to(&*self.both.reference, 1).await);
        if let Call::Raise(key, id, [token, _]) = call
            && let Some(request) = self.requests.iter().find(|request| request.id() == *id)
            && expected == "Raised"
        {
            self.both.raised(key, request.holder(), *token);
        }
        let repeated = dropped && answer == "Release(NotHeld)";
        if answer == expected || repeated {
            return Ok(());
        }
        Err(format!("the last call was answered {answer}, not {expected}"))
    }

    /// The call for this verb, and its words. `None` if the backend lacks it.
    fn call(&mut self, verb: Verb, dice: &mut Dice) -> Option<(Call, String)> {
        let backend = &*self.trial.backend;
        let ask = |ask, words| Some((Call::Request(ask), words));
        if verb == Verb::Try {
            let (several, hold) = (dice.one_in(5), dice.one_in(6));
            let request = self.request(dice, several, hold);
            let words = format!("try_acquire {}", self.terms(&request));
            return ask(Request::TryAcquire(request), words);
        }
        let (lease, request, name) = self.lease(dice, verb)?;
        let ExtendRequest { key, id, ttl } = lease.clone();
        match verb {
            // A backend need not remember an id whose lease was revoked.
            Verb::Again if self.live().iter().any(|(_, live)| *live == request) => {
                let words = format!("try_acquire {} again", self.terms(&request));
                (request.keys().len() == 1).then_some(())?;
                ask(Request::TryAcquire(request), words)
            }
            Verb::Extend => ask(Request::Extend(lease), format!("extend {name} by {ttl}")),
            Verb::ExtendMany if backend.batch().is_some() => {
                let batch: Vec<_> =
                    (0..=dice.below(5)).filter_map(|_| self.lease(dice, verb)).collect();
                let words = batch.iter().map(|(lease, _, name)| format!("{name} by {}", lease.ttl));
                let words = format!("extend_many {}", words.collect::<Vec<_>>().join(", "));
                let leases = batch.into_iter().map(|(lease, ..)| lease).collect();
                let deadline = dice.among([Timestamp::MAX, self.trial.far()]);
                ask(Request::ExtendMany { leases, deadline }, words)
            }
            Verb::Downgrade if backend.downgrader().is_some() => {
                ask(Request::Downgrade { key, id }, format!("downgrade {name}"))
            }
            Verb::KeepPermits if backend.downgrader().is_some() => {
                let permits = dice.among([1, 1, 2, 3]);
                ask(
                    Request::KeepPermits { key, id, permits },
                    format!("keep_permits {permits} of {name}"),
                )
            }
            Verb::Raise if backend.voter().is_some() => {
                let by = dice.among([-1, 0, 1, 1_000_000]);
                let tokens = self.both.tokens(&key, request.holder())?;
                let [ours, its] =
                    tokens.map(|of| FencingToken::new(of.get().saturating_add_signed(by)));
                Some((Call::Raise(key, id, [ours?, its?]), format!("raise {name} by {by}")))
            }
            Verb::Detach if backend.handover().is_some() => {
                Some((Call::Detach(lease), format!("detach {name} for {ttl}")))
            }
            Verb::Resume if backend.handover().is_some() && request.keys().len() == 1 => {
                let to = self.numbered(self.trial.request(&key, ttl));
                let words = format!("resume {name} as {}", self.terms(&to));
                Some((Call::Resume(expect_ok(ResumeRequest::new(id, to))), words))
            }
            Verb::Release => ask(Request::Release { key, id }, format!("release {name}")),
            Verb::Revoke if backend.admin().is_some() => {
                let words = format!("revoke {}", self.both.name(&key));
                ask(Request::Revoke(key), words)
            }
            _ => None,
        }
    }

    /// The leases that the reference shows, each on one key.
    fn live(&self) -> Vec<(LockKey, AcquireRequest)> {
        let on = |key: &LockKey| {
            let leases = self.both.expected(key).leases;
            let shown = |request: &&AcquireRequest| {
                leases.iter().any(|lease| lease.holder == *request.holder())
            };
            let requests = self.requests.iter().filter(shown);
            requests.map(|request| (key.clone(), request.clone())).collect::<Vec<_>>()
        };
        self.both.keys.iter().flat_map(on).collect()
    }

    /// A lease on one of its keys with a new ttl, its request and its name. Most are live, and of a
    /// mode that suits the verb. Some are refused or ended ones.
    fn lease(
        &self,
        dice: &mut Dice,
        verb: Verb,
    ) -> Option<(ExtendRequest, AcquireRequest, String)> {
        let mut leases = self.live();
        let suits = |(_, request): &(LockKey, AcquireRequest)| match verb {
            Verb::KeepPermits => request.permits() > 1,
            Verb::Downgrade | Verb::Raise | Verb::Resume => request.mode().is_exclusive(),
            _ => true,
        };
        if leases.is_empty() || dice.one_in(6) {
            let waits = |request: &&AcquireRequest| {
                self.both.waiters.iter().any(|waiter| waiter.request.id() == request.id())
            };
            let others = self.requests.iter().filter(|request| !waits(request));
            leases = others.map(|request| (request.key().clone(), request.clone())).collect();
        } else if leases.iter().any(suits) && !dice.one_in(5) {
            leases.retain(suits);
        }
        let (key, request) = leases.get(dice.below(leases.len()))?.clone();
        let name = format!("{} on {}", request.holder(), self.both.name(&key));
        Some((ExtendRequest { key, id: request.id(), ttl: self.ttl(dice) }, request, name))
    }

    /// Ttls so far apart that a mix-up shows on a slow backend too.
    fn ttl(&self, dice: &mut Dice) -> Ttl {
        ttl(self.trial.long().get() * dice.among([2, 2, 3, 4]) / 4)
    }

    /// A request under a new id, with what the backend has of the features asked for.
    fn request(&mut self, dice: &mut Dice, several: bool, hold: bool) -> AcquireRequest {
        let (trial, first) = (self.trial, dice.below(KEYS));
        let count = if several && trial.has(Capability::SeveralKeys) { 2 } else { 1 };
        let keys: Vec<_> = self.both.keys.iter().cycle().skip(first).take(count).cloned().collect();
        let mut request = trial.request_all(&keys, self.ttl(dice));
        let limited = |limit| Mode::Shared { limit: expect_ok(Limit::new(limit)) };
        // Each key has its usual mode, so that several leases meet on it.
        let usual = [Mode::Exclusive, limited(6), Mode::READ][first];
        let mode =
            dice.among([usual, usual, usual, usual, Mode::Exclusive, Mode::READ, limited(4)]);
        if trial.has(Capability::Shared) && !mode.is_exclusive() {
            request = in_mode(request, mode, dice.among([1, 2, 3]));
        }
        if hold && trial.has(Capability::MinHold) {
            request = holding(request, self.ttl(dice).get());
        }
        self.numbered(request)
    }

    fn numbered(&mut self, request: AcquireRequest) -> AcquireRequest {
        let holder = leasehold::Holder::new(format!("lease {}", self.requests.len() + 1));
        let request = request.with_holder(expect_ok(holder));
        self.requests.push(request.clone());
        request
    }

    fn terms(&self, request: &AcquireRequest) -> String {
        let keys: Vec<_> = request.keys().iter().map(|key| self.both.name(key)).collect();
        let hold = request.min_hold().map(|hold| format!(", minimum hold {hold:?}"));
        format!(
            "{} on {} ({:?}, {} permits, ttl {}{})",
            request.holder(),
            keys.join(" and "),
            request.mode(),
            request.permits(),
            request.ttl(),
            hold.unwrap_or_default()
        )
    }
}

impl Call {
    /// The answer, without what may differ between backends. `side` is 0 for the backend and 1 for
    /// the reference.
    async fn send_to(&self, backend: &dyn LockBackend, side: usize) -> LockResult<String> {
        let handover = || backend.handover().ok_or_else(unsupported);
        Ok(match self {
            Self::Request(ask) => match ask.send_to(backend).boxed().await? {
                Response::TryAcquire(leasehold::TryAcquire::Granted(_)) => "Granted".to_owned(),
                Response::TryAcquire(leasehold::TryAcquire::Held(_)) => "Held".to_owned(),
                other => format!("{other:?}"),
            },
            Self::Raise(key, id, tokens) => {
                let voter = backend.voter().ok_or_else(unsupported)?;
                format!("{:?}", voter.raise(key, *id, tokens[side]).await?)
            }
            Self::Detach(ExtendRequest { key, id, ttl }) => {
                format!("{:?}", handover()?.detach(key, *id, *ttl).await?)
            }
            Self::Resume(request) => match handover()?.resume(request).await? {
                Resume::Granted(_) => "Granted".to_owned(),
                Resume::Lost => "Lost".to_owned(),
            },
        })
    }
}

fn words_of(answer: LockResult<String>) -> String {
    use leasehold::ErrorKind::{IdReused, LimitMismatch, Unsupported};
    answer.unwrap_or_else(|error| match error.kind() {
        kind @ (IdReused | LimitMismatch | Unsupported) => format!("{kind:?}"),
        _ => format!("the error \"{error}\""),
    })
}

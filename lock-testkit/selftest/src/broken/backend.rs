//! The backend around the simulated lock server ([`Machine`]). Here are the bugs that are not
//! within one step of that server.

use std::{
    fmt,
    future::poll_fn,
    sync::{Arc, MutexGuard},
    task::Waker,
    time::Duration,
};

use leasehold::{
    __internal::Mutex,
    Capability, Extension, KeySummary, Result, Revoked, Runtime, Timestamp,
    backend::{Acquire, AcquireRequest, ExtendRequest, RevocationListeners, TryAcquire},
};

use super::{bug::Bug, machine::Machine, seat::Seat};
use crate::call::{Request, Response, backend_by_call, unsupported};

/// A backend of this process with one bug, or none.
///
/// It is small and slow, and meant for a virtual clock. Without a bug it keeps the contract of
/// [`LockBackend`](leasehold::LockBackend); with a bug it breaks the contract in one place.
#[derive(Clone)]
pub struct BrokenBackend(Arc<Shared>);

struct Shared {
    bug: Option<Bug>,
    runtime: Runtime,
    machine: Mutex<Machine>,
    listeners: RevocationListeners,
}

/// The time between two commands, for bugs that need two.
const BETWEEN: Duration = Duration::from_micros(100);

/// When the subscription of [`Bug::MissedWhileDisconnected`] is down, in nanoseconds.
const DISCONNECTED: std::ops::Range<u64> = 10_000_000..30_000_000;

impl BrokenBackend {
    /// A backend with this bug.
    #[must_use]
    pub fn with_bug(bug: Bug, runtime: Runtime) -> Self {
        Self::new(Some(bug), runtime)
    }

    /// The backend without a bug. Each broken one deviates from it in one place.
    #[must_use]
    pub fn correct(runtime: Runtime) -> Self {
        Self::new(None, runtime)
    }

    fn new(bug: Option<Bug>, runtime: Runtime) -> Self {
        let machine = Mutex::new(Machine::new(bug));
        let listeners = RevocationListeners::default();
        Self(Arc::new(Shared { bug, runtime, machine, listeners }))
    }

    /// The bug, if it has one.
    #[must_use]
    pub fn bug(&self) -> Option<Bug> {
        self.0.bug
    }

    pub(super) fn has(&self, bug: Bug) -> bool {
        self.0.bug == Some(bug)
    }

    pub(super) fn machine(&self) -> MutexGuard<'_, Machine> {
        self.0.machine.lock()
    }

    pub(super) fn now(&self, machine: &Machine) -> Timestamp {
        machine.time(self.0.runtime.now())
    }

    /// Does one operation, then wakes the waiters, so that they look at their keys again.
    pub(super) fn operate<T>(&self, operation: impl FnOnce(&mut Machine, Timestamp) -> T) -> T {
        let mut machine = self.machine();
        let now = self.now(&machine);
        let outcome = operation(&mut machine, now);
        let wakers = machine.take_wakers();
        drop(machine);
        self.announce(wakers);
        outcome
    }

    /// Wakes waiters, unless a bug prevents it.
    pub(super) fn announce(&self, wakers: Vec<Waker>) {
        let down = DISCONNECTED.contains(&self.0.runtime.now().as_nanos());
        if self.has(Bug::LostWakeUp) || (self.has(Bug::MissedWhileDisconnected) && down) {
            return;
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    async fn step_between(&self) {
        self.0.runtime.sleep(BETWEEN).await;
    }

    /// A request for the same keys, ttl, mode and permits, under a new lease id.
    fn under_new_id(&self, request: &AcquireRequest) -> AcquireRequest {
        let fresh = AcquireRequest::for_keys(
            request.keys().to_vec(),
            self.0.runtime.lease_id(),
            request.ttl(),
        );
        let fresh = fresh.and_then(|fresh| fresh.with_mode(request.mode(), request.permits()));
        fresh.unwrap_or_else(|_| request.clone())
    }

    /// Tries in the way of a bug that needs two steps or another id. `None` if the usual try must
    /// follow.
    async fn try_in_steps(&self, request: &AcquireRequest) -> Option<Result<TryAcquire>> {
        let limited = !request.mode().is_exclusive();
        match self.0.bug? {
            Bug::ChecksThenSets => {
                let free = self.operate(|machine, now| machine.is_free(now, request));
                if !free {
                    return None;
                }
                self.step_between().await;
                let grant = self.operate(|machine, now| machine.grant(now, request));
                Some(Ok(TryAcquire::Granted(grant)))
            }
            Bug::TtlSetInSecondStep => {
                let outcome = self.operate(|machine, now| machine.try_acquire(now, request));
                if let Ok(TryAcquire::Granted(_)) = outcome {
                    self.operate(|machine, _| machine.set_end(request, Timestamp::MAX));
                    self.step_between().await;
                    let lasting = request.ttl().get();
                    self.operate(|machine, now| machine.set_end(request, now + lasting));
                }
                Some(outcome)
            }
            Bug::DroppedCallLeaksPermit if limited => {
                let permits = i32::try_from(request.permits()).unwrap_or(i32::MAX);
                self.operate(|machine, _| machine.count_permits(request.key(), permits));
                self.step_between().await;
                self.operate(|machine, _| machine.count_permits(request.key(), -permits));
                None
            }
            Bug::RetryTakesNewId => {
                let request = self.under_new_id(request);
                Some(self.operate(|machine, now| machine.try_acquire(now, &request)))
            }
            _ => None,
        }
    }

    /// Acquires several keys one after the other, and keeps the first ones while it waits for the
    /// next. Some callers begin with the last key.
    async fn lock_one_by_one(
        &self,
        request: &AcquireRequest,
        deadline: Timestamp,
    ) -> Result<Acquire> {
        let mut keys = request.keys().to_vec();
        if request.id().expose_bytes()[11] % 2 == 1 {
            keys.reverse();
        }
        let mut last = None;
        for key in &keys {
            let one = AcquireRequest::new(key.clone(), request.id(), request.ttl());
            match self.wait(&one, deadline).await? {
                Acquire::Granted(grant) => last = Some(grant),
                timed_out @ Acquire::TimedOut(_) => {
                    self.operate(|machine, now| machine.leave(now, request.keys(), request.id()));
                    return Ok(timed_out);
                }
            }
            self.step_between().await;
        }
        match last {
            Some(grant) => Ok(Acquire::Granted(grant)),
            None => self.wait(request, deadline).await,
        }
    }

    async fn call(&self, ask: Request) -> Result<Response> {
        let extend = |ExtendRequest { key, id, ttl }: &ExtendRequest| {
            self.operate(|machine, now| machine.extend(now, key, *id, *ttl))
        };
        Ok(match &ask {
            Request::TryAcquire(request) => match self.try_in_steps(request).await {
                Some(outcome) => outcome?.into(),
                None => self.operate(|machine, now| machine.try_acquire(now, request))?.into(),
            },
            Request::Acquire { request, deadline }
                if self.has(Bug::LocksOneByOne) && request.keys().len() > 1 =>
            {
                self.lock_one_by_one(request, *deadline).await?.into()
            }
            Request::Acquire { request, deadline } => self.wait(request, *deadline).await?.into(),
            Request::Extend(lease) => extend(lease).into(),
            Request::ExtendMany { leases, .. } => {
                let mut outcomes: Vec<Result<Extension>> = Vec::with_capacity(leases.len());
                for lease in leases {
                    let first_only = self.has(Bug::BatchExtendsFirstOnly);
                    let first = outcomes.first().filter(|_| first_only).cloned();
                    outcomes.push(first.unwrap_or_else(|| Ok(extend(lease))));
                }
                outcomes.into()
            }
            Request::Downgrade { key, id } => {
                self.operate(|machine, now| machine.downgrade(now, key, *id))?.into()
            }
            Request::KeepPermits { .. }
            | Request::Detach(_)
            | Request::Resume(_)
            | Request::Raise { .. } => return Err(unsupported()),
            Request::Release { key, id } => {
                self.operate(|machine, now| machine.release(now, key, *id)).into()
            }
            Request::Inspect(key) => self.operate(|machine, now| machine.inspect(now, key)).into(),
            Request::Summary(key) => {
                KeySummary::from(&self.operate(|machine, now| machine.inspect(now, key))).into()
            }
            Request::Revoke(key) => {
                Revoked { leases: self.operate(|machine, now| machine.revoke(now, key)) }.into()
            }
            Request::RevokeLease { key, token } => {
                let leases = self.operate(|machine, now| machine.revoke_lease(now, key, *token));
                Revoked { leases }.into()
            }
            Request::List(request) => {
                self.operate(|machine, now| machine.list(now, request)).into()
            }
        })
    }

    async fn wait(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        let mut seat = Seat::new(self, request, deadline);
        poll_fn(|context| seat.poll(context)).await
    }
}

impl fmt::Debug for BrokenBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokenBackend").field("bug", &self.0.bug).finish_non_exhaustive()
    }
}

backend_by_call! {
    impl LockBackend for BrokenBackend {
        fn capabilities(&self) -> Capabilities {
            Capabilities::new(Duration::ZERO).with_all(Capability::ALL.iter().copied())
        }

        fn runtime(&self) -> &Runtime {
            &self.0.runtime
        }

        fn batch(&self) -> Option<&dyn BatchBackend> {
            Some(self)
        }

        fn admin(&self) -> Option<&dyn AdminBackend> {
            Some(self)
        }

        fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
            Some(self)
        }

        async fn sign_off(&self) -> Result<()> { Ok(()) }

        fn voter(&self) -> Option<&dyn VotingBackend> {
            None
        }

        fn handover(&self) -> Option<&dyn HandoverBackend> {
            None
        }

        fn inner_backend(&self) -> Option<&dyn LockBackend> {
            None
        }
    }
    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        self.0.listeners.add(listener);
    }
}

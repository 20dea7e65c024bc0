//! A backend whose faults the tests turn on and off, around the in-memory one.
#![allow(
    dead_code,
    clippy::unwrap_used,
    clippy::future_not_send,
    reason = "test support: each binary uses a part of it"
)]

use std::{
    future::{Future, pending},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{
    ContentionReason, Extension, Held, KeyState, LockBackend, LockKey, Locker, Release, Result,
    Ttl, VirtualClock,
    backend::{Acquire, AcquireRequest, ExtendRequest, TryAcquire},
};
use leasehold_memory::MemoryBackend;
use tokio::task::JoinHandle;

use crate::call::{Request, Response, backend_by_call};

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

/// `tokio::spawn`, which is compiled once for each type of output instead of each task.
pub(crate) fn spawn<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}

/// A locker on a clock turned by hand, over a backend with faults.
pub(crate) fn manual() -> (Locker<Faulty>, Arc<Faults>, VirtualClock) {
    let (memory, clock) = MemoryBackend::manual(1);
    let faulty = Faulty::new(memory);
    let faults = Arc::clone(&faulty.faults);
    (Locker::typed(faulty), faults, clock)
}

/// What can go wrong, and what was called.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    /// Operations never reach the backend and never answer.
    pub(crate) frozen: AtomicBool,
    /// Operations fail at once with this.
    pub(crate) refusing: std::sync::Mutex<Option<leasehold::Error>>,
    /// Operations take effect but never answer.
    pub(crate) mute: AtomicBool,
    /// The server has just lost its data, and grants nothing.
    pub(crate) quarantined: AtomicBool,
    /// The id of the next try is given up before it.
    pub(crate) spent: AtomicBool,
    /// What is done to each grant on its way back.
    pub(crate) tamper: std::sync::Mutex<Option<fn(&mut leasehold::backend::Grant)>>,
    /// Extensions are answered as if the lease were over.
    pub(crate) forgetful: AtomicBool,
    /// Releases say `Released` whatever they find, as one may that is repeated.
    pub(crate) trusting: AtomicBool,
    /// The thread that sends the next release waits here twice before it does.
    pub(crate) release_gate: std::sync::Mutex<Option<Arc<std::sync::Barrier>>>,
    /// The backend does not declare several keys, and refuses them.
    pub(crate) one_key: AtomicBool,
    /// The backend declares several keys, and refuses them anyway: they lie in different slots.
    pub(crate) slots: AtomicBool,
    /// The backend can't make a writer a reader.
    pub(crate) no_downgrades: AtomicBool,
    /// The backend declares that it notices a silent server by itself.
    pub(crate) detects_silence: AtomicBool,
    /// The backend refuses longer leases.
    pub(crate) longest_ttl: std::sync::OnceLock<Ttl>,
    /// How often the executor comes round before and after each operation takes effect.
    pub(crate) rounds: AtomicUsize,
    /// Extensions of this key never answer, and there are no batches.
    pub(crate) silent: std::sync::OnceLock<LockKey>,
    /// Releases and downgrades of this key never arrive.
    pub(crate) cut_off: std::sync::Mutex<Option<LockKey>>,
    /// Nothing answers an `inspect`.
    pub(crate) blind: AtomicBool,
    /// Extensions panic.
    pub(crate) panicking: AtomicBool,
    /// How long an extension takes to answer.
    pub(crate) slow_extend: std::sync::Mutex<Duration>,
    pub(crate) tries: AtomicUsize,
    pub(crate) extends: AtomicUsize,
    pub(crate) batches: AtomicUsize,
    pub(crate) releases: AtomicUsize,
    /// Extensions on their way at once, now and at the most.
    pub(crate) extending: AtomicUsize,
    pub(crate) most_extending: AtomicUsize,
}

impl Faults {
    pub(crate) fn freeze(&self, on: bool) {
        self.frozen.store(on, Ordering::SeqCst);
    }

    pub(crate) fn forget_leases(&self, on: bool) {
        self.forgetful.store(on, Ordering::SeqCst);
    }

    /// The backend is away, or refuses with this code.
    pub(crate) fn refuse(&self, code: Option<&str>) {
        let error = leasehold::Error::new(
            leasehold::ErrorKind::Unavailable,
            leasehold::Effect::None,
            "refused by the test",
        );
        *self.refusing.lock().unwrap() = code.map(|code| error.with_code(code));
    }

    pub(crate) fn mute(&self, on: bool) {
        self.mute.store(on, Ordering::SeqCst);
    }

    pub(crate) fn count(counter: &AtomicUsize) -> usize {
        counter.load(Ordering::SeqCst)
    }

    pub(crate) fn calls(&self) -> usize {
        Self::count(&self.tries) + Self::count(&self.extends) + Self::count(&self.releases)
    }

    /// What a backend answers that can't take all keys of the request at once.
    fn refuse_several(&self, request: &AcquireRequest) -> Result<()> {
        let refuses = self.one_key.load(Ordering::SeqCst) || self.slots.load(Ordering::SeqCst);
        if refuses && request.keys().len() > 1 {
            return Err(leasehold::Error::unsupported("several keys"));
        }
        Ok(())
    }

    async fn reach(&self, key: &LockKey) {
        if self.cut_off.lock().unwrap().as_ref() == Some(key) {
            pending::<()>().await;
        }
    }

    async fn before(&self) {
        if self.frozen.load(Ordering::SeqCst) {
            pending::<()>().await;
        }
        self.come_round().await;
    }

    async fn after(&self) {
        if self.mute.load(Ordering::SeqCst) {
            pending::<()>().await;
        }
        self.come_round().await;
    }

    async fn come_round(&self) {
        for _ in 0..self.rounds.load(Ordering::SeqCst) {
            tokio::task::yield_now().await;
        }
    }
}

#[derive(Debug)]
pub(crate) struct Faulty {
    pub(crate) memory: MemoryBackend,
    pub(crate) faults: Arc<Faults>,
}

impl Faulty {
    pub(crate) fn new(memory: MemoryBackend) -> Self {
        Self { memory, faults: Arc::default() }
    }

    async fn call(&self, call: Request) -> Result<Response> {
        let faults = &self.faults;
        let is = |fault: &AtomicBool| fault.load(Ordering::SeqCst);
        let quarantine = Held::because(ContentionReason::Quarantine);
        if let Some(request) = call.acquire_request() {
            faults.refuse_several(request)?;
        }
        match &call {
            Request::TryAcquire(_) if is(&faults.quarantined) => {
                Ok(TryAcquire::Held(quarantine).into())
            }
            Request::Acquire { .. } if is(&faults.quarantined) => {
                Ok(Acquire::TimedOut(quarantine).into())
            }
            Request::TryAcquire(request) => {
                if faults.spent.swap(false, Ordering::SeqCst) {
                    self.memory.release(request.key(), request.id()).await?;
                }
                let mut answer = self.counted(&faults.tries, &call).await?;
                if let (Some(grant), Some(tamper)) =
                    (answer.grant_mut(), *faults.tamper.lock().unwrap())
                {
                    tamper(grant);
                }
                Ok(answer)
            }
            Request::Acquire { .. } | Request::Resume(_) => {
                self.counted(&faults.tries, &call).await
            }
            Request::Extend(lease) if faults.silent.get() == Some(&lease.key) => pending().await,
            Request::Extend(_) | Request::Detach(_) => self.counted(&faults.extends, &call).await,
            Request::ExtendMany { leases, .. } => Ok(self.extend_each(leases).await.into()),
            Request::Release { key, .. } => {
                let gate = faults.release_gate.lock().unwrap().take();
                if let Some(gate) = gate {
                    gate.wait();
                    gate.wait();
                }
                faults.reach(key).await;
                let answer = self.counted(&faults.releases, &call).await?;
                Ok(if is(&faults.trusting) { Release::Released.into() } else { answer })
            }
            Request::Downgrade { key, .. } | Request::KeepPermits { key, .. } => {
                faults.reach(key).await;
                self.send(&call).await
            }
            Request::Inspect(_) | Request::Summary(_) if is(&faults.blind) => pending().await,
            _ => call.send_to(&self.memory).await,
        }
    }

    async fn counted(&self, counter: &AtomicUsize, call: &Request) -> Result<Response> {
        counter.fetch_add(1, Ordering::SeqCst);
        if let Some(error) = self.faults.refusing.lock().unwrap().clone() {
            return Err(error);
        }
        self.send(call).await
    }

    async fn send(&self, call: &Request) -> Result<Response> {
        self.faults.before().await;
        let answer = call.send_to(&self.memory).await;
        self.faults.after().await;
        answer
    }

    async fn extend_each(&self, leases: &[ExtendRequest]) -> Vec<Result<Extension>> {
        let faults = &self.faults;
        faults.batches.fetch_add(1, Ordering::SeqCst);
        faults.extends.fetch_add(leases.len(), Ordering::SeqCst);
        let now = faults.extending.fetch_add(1, Ordering::SeqCst) + 1;
        faults.most_extending.fetch_max(now, Ordering::SeqCst);
        let _done = Done(&faults.extending);
        faults.before().await;
        assert!(!faults.panicking.load(Ordering::SeqCst), "as the test wants it");
        let mut answers = Vec::new();
        for lease in leases {
            answers.push(self.memory.extend(&lease.key, lease.id, lease.ttl).await);
        }
        // The effect comes first, then the answer takes its time.
        let slow = *faults.slow_extend.lock().unwrap();
        self.runtime().sleep(slow).await;
        faults.after().await;
        if faults.forgetful.load(Ordering::SeqCst) {
            return leases.iter().map(|_| Ok(Extension::Lost)).collect();
        }
        answers
    }
}

backend_by_call! {
    operations of (Faulty) {
        fn capabilities(&self) -> Capabilities {
            let mut all = self.memory.capabilities();
            if self.faults.detects_silence.load(Ordering::SeqCst) {
                all = all.with_silence_detection();
            }
            let one = self.faults.one_key.load(Ordering::SeqCst);
            let none = self.faults.no_downgrades.load(Ordering::SeqCst);
            let all = if none { all.without(leasehold::Capability::Downgrade) } else { all };
            let all = match self.faults.longest_ttl.get() {
                Some(longest) => all.with_longest_ttl(*longest),
                None => all,
            };
            if one { all.without(leasehold::Capability::SeveralKeys) } else { all }
        }

        fn runtime(&self) -> &Runtime {
            self.memory.runtime()
        }

        fn batch(&self) -> Option<&dyn BatchBackend> {
            self.faults.silent.get().is_none().then_some(self as &dyn BatchBackend)
        }

        fn admin(&self) -> Option<&dyn AdminBackend> {
            Some(self)
        }

        fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
            let can = !self.faults.no_downgrades.load(Ordering::SeqCst);
            can.then_some(self as &dyn DowngradeBackend)
        }

        fn handover(&self) -> Option<&dyn HandoverBackend> {
            Some(self)
        }
    }
    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        self.memory.admin().unwrap().watch_revocations(listener);
    }
}

struct Done<'a>(&'a AtomicUsize);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Polls `future` until it is ready or was polled `times`, letting other tasks run in between.
pub(crate) async fn poll_times<F: Future>(future: F, times: usize) -> Option<F::Output> {
    let mut future = pin!(future);
    for _ in 0..times {
        let mut context = Context::from_waker(Waker::noop());
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return Some(output);
        }
        tokio::task::yield_now().await;
    }
    None
}

/// Polls `future` until it is ready, and lets no other task run in between.
pub(crate) fn poll_alone<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        if let Some(output) = poll_now(future.as_mut()) {
            return output;
        }
    }
}

/// Polls `future` once.
pub(crate) fn poll_now<F: Future>(future: std::pin::Pin<&mut F>) -> Option<F::Output> {
    match future.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Nobody holds the key and nobody waits for it.
pub(crate) async fn assert_untouched(locker: &Locker<Faulty>, name: &str) {
    let state = locker.inspect(name).await.unwrap();
    assert_eq!(state, KeyState::default(), "something stayed behind on {name:?}");
}

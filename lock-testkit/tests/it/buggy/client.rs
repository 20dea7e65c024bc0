//! Clients with a bug that shows only between two clients, across a restart, or as a side effect of
//! a call.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    Extension, FencingToken, KeyState, KeySummary, LeaseId, LockBackend, LockKey, Result, Runtime,
    Timestamp, Ttl,
    backend::{Acquire, AcquireRequest, ExtendRequest, Grant, TryAcquire},
};

use crate::call::{Request, Response, backend_by_call};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientBug {
    /// Checks and then acquires, under a mutex that excludes only the client's own tasks.
    NoMutexOnTheServer,
    /// A waiter is notified of its grant half a second late.
    NoWakeUp,
    /// The grant to a dead waiter never expires.
    DeadWaitersStay,
    BatchUsesTheFirstTtl,
    BatchSkipsRepeatedKeys,
    KeepPermitsRenews,
    DowngradeRenews,
    RaiseRenews,
    RaiseOvershoots,
    SummaryCountsLeases,
    ReleaseRenewsTheOtherReaders,
    /// An extension takes effect, and then once more, 25 ms later.
    ExtendsTwice,
}

/// The shared backend, which a restart replaces.
pub(crate) type Server = Arc<Mutex<Arc<dyn LockBackend>>>;

#[derive(Clone, Debug)]
pub(crate) struct Client {
    server: Server,
    runtime: Runtime,
    bug: Option<ClientBug>,
    local_mutex: Arc<tokio::sync::Mutex<()>>,
    requested: Arc<Mutex<Vec<(LockKey, LeaseId)>>>,
}

fn one_minute_ttl() -> Ttl {
    Ttl::new(Duration::from_secs(60)).unwrap()
}

impl Client {
    pub(crate) fn of(server: &Server, bug: Option<ClientBug>) -> Self {
        let runtime = server.lock().unwrap().runtime().clone();
        let local_mutex = Arc::default();
        let requested = Arc::default();
        Self { server: Arc::clone(server), runtime, bug, local_mutex, requested }
    }

    fn server(&self) -> Arc<dyn LockBackend> {
        Arc::clone(&self.server.lock().unwrap())
    }

    fn has_bug(&self, bug: ClientBug) -> bool {
        self.bug == Some(bug)
    }

    async fn renew_if(&self, bug: ClientBug, key: &LockKey, id: LeaseId) -> Result<()> {
        if self.has_bug(bug) {
            let _outcome = self.server().extend(key, id, one_minute_ttl()).await?;
        }
        Ok(())
    }

    async fn call(&self, mut call: Request) -> Result<Response> {
        match &mut call {
            Request::TryAcquire(request) => return Ok(self.try_once(request).await?.into()),
            Request::Acquire { request, deadline } => {
                return Ok(self.wait(request, *deadline).await?.into());
            }
            Request::ExtendMany { leases, .. } => return Ok(self.extend_each(leases).await.into()),
            Request::Extend(_) if self.has_bug(ClientBug::ExtendsTwice) => {
                let client = self.clone();
                let call = call.clone();
                tokio::spawn(async move {
                    client.runtime.sleep(Duration::from_millis(25)).await;
                    call.send_to(&client.server()).await
                });
            }
            Request::Release { key, id }
                if self.has_bug(ClientBug::ReleaseRenewsTheOtherReaders) =>
            {
                let requested = self.requested.lock().unwrap().clone();
                for (key, other) in
                    requested.iter().filter(|(other_key, other)| other_key == key && other != id)
                {
                    self.renew_if(ClientBug::ReleaseRenewsTheOtherReaders, key, *other).await?;
                }
            }
            Request::Summary(key) if self.has_bug(ClientBug::SummaryCountsLeases) => {
                let mut state = self.inspect(key).await?;
                state.leases.iter_mut().for_each(|lease| lease.permits = 1);
                return Ok(KeySummary::from(&state).into());
            }
            Request::Downgrade { key, id } => {
                self.renew_if(ClientBug::DowngradeRenews, key, *id).await?;
            }
            Request::KeepPermits { key, id, .. } => {
                self.renew_if(ClientBug::KeepPermitsRenews, key, *id).await?;
            }
            Request::Raise { token, .. } if self.has_bug(ClientBug::RaiseOvershoots) => {
                *token = FencingToken::new(token.get() + 1).unwrap();
            }
            Request::Raise { key, id, .. } => {
                self.renew_if(ClientBug::RaiseRenews, key, *id).await?;
            }
            _ => {}
        }

        call.send_to(&self.server()).await
    }

    async fn try_once(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        self.requested.lock().unwrap().push((request.key().clone(), request.id()));
        if !self.has_bug(ClientBug::NoMutexOnTheServer) {
            return self.server().try_acquire(request).await;
        }

        let _guard = self.local_mutex.lock().await;
        let free = self.inspect(request.key()).await? == KeyState::default();
        tokio::task::yield_now().await;

        Ok(match self.server().try_acquire(request).await? {
            TryAcquire::Held(_) if free => {
                let token = FencingToken::new(1).unwrap();
                let since = self.runtime.now();
                TryAcquire::Granted(Grant { token, ttl: request.ttl(), since })
            }
            outcome => outcome,
        })
    }

    async fn wait(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        if self.has_bug(ClientBug::DeadWaitersStay) {
            let long = AcquireRequest::new(request.key().clone(), request.id(), Ttl::MAX);
            return self.server().acquire(&long, deadline).await;
        }

        let outcome = self.server().acquire(request, deadline).await;
        if self.has_bug(ClientBug::NoWakeUp) {
            self.runtime.sleep(Duration::from_millis(500)).await;
        }
        outcome
    }

    async fn extend_each(&self, leases: &[ExtendRequest]) -> Vec<Result<Extension>> {
        let mut results = Vec::new();
        for (index, ExtendRequest { key, id, ttl }) in leases.iter().enumerate() {
            let repeated = leases[..index].iter().any(|before| before.key == *key);
            let ttl = match self.bug {
                Some(ClientBug::BatchUsesTheFirstTtl) => leases[0].ttl,
                Some(ClientBug::BatchSkipsRepeatedKeys) if repeated => Ttl::MIN,
                _ => *ttl,
            };
            results.push(self.server().extend(key, *id, ttl).await);
        }
        results
    }
}

backend_by_call! {
    operations of (Client) {
        fn capabilities(&self) -> Capabilities {
            self.server().capabilities().without(leasehold::Capability::Admin)
        }

        fn runtime(&self) -> &Runtime {
            &self.runtime
        }

        fn batch(&self) -> Option<&dyn BatchBackend> {
            self.server().batch().map(|_| self as _)
        }

        fn admin(&self) -> Option<&dyn AdminBackend> {
            None
        }

        fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
            self.server().downgrader().map(|_| self as _)
        }

        fn voter(&self) -> Option<&dyn VotingBackend> {
            self.server().voter().map(|_| self as _)
        }
    }
    fn watch_revocations(&self, _: Weak<dyn RevocationListener>) {}
}

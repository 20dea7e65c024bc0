//! A server that persists each change to a simulated disk, and reloads the disk in a restart.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{
    LeaseId, LockBackend as _, LockKey, Result, Runtime, Timestamp, backend::AcquireRequest,
};
use leasehold_memory::MemoryBackend;
use tokio::sync::watch;

/// A kind of change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    ExclusiveGrant,
    SharedGrant,
    GrantWithMinimumHold,
    Renewal,
    Batch,
    Release,
    Revocation,
    Downgrade,
    ReturnOfPermits,
    Raise,
    Resume,
}

impl Change {
    pub(super) fn grant(request: &AcquireRequest) -> Self {
        match request.min_hold() {
            Some(_) => Self::GrantWithMinimumHold,
            None if request.mode().is_exclusive() => Self::ExclusiveGrant,
            None => Self::SharedGrant,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Server {
    /// The state in memory and on disk. A restart replaces both.
    pub(super) copies: watch::Sender<[MemoryBackend; 2]>,
    pub(super) restarted: Mutex<Option<Timestamp>>,
    /// The kind of change that is not persisted.
    forgets: Option<Change>,
    requests: Mutex<BTreeMap<LeaseId, AcquireRequest>>,
}

impl Server {
    pub(crate) fn new(runtime: &Runtime, forgets: Option<Change>) -> Arc<Self> {
        let copies = [(); 2].map(|()| MemoryBackend::with_runtime(runtime.clone()));
        let restarted = Mutex::default();
        let requests = Mutex::default();
        Arc::new(Self { copies: watch::Sender::new(copies), restarted, forgets, requests })
    }

    pub(crate) fn restart(&self) {
        *self.restarted.lock().unwrap() = Some(self.memory().runtime().now());
        self.copies.send_modify(|copies| *copies = [copies[1].fork(), copies[1].fork()]);
    }

    pub(super) fn memory(&self) -> MemoryBackend {
        self.copies.borrow()[0].clone()
    }

    /// Applies a change in memory, and also on disk unless the server `forgets` its kind.
    pub(super) async fn change<T>(
        &self,
        change: Change,
        call: impl Fn(MemoryBackend) -> BoxFuture<'static, T> + Send,
    ) -> T {
        let [memory, disk] = self.copies.borrow().clone();
        let written = (self.forgets != Some(change)).then(|| call(disk));
        let written = async {
            futures::future::OptionFuture::from(written).await;
            std::future::pending().await
        };

        // `written` never completes, so the result is always that of the copy in memory.
        futures::future::select(written.boxed(), call(memory)).await.factor_first().0
    }

    pub(super) fn record_request(&self, request: &AcquireRequest) {
        self.requests.lock().unwrap().insert(request.id(), request.clone());
    }

    /// Returns the requests of the current holders of `key`.
    pub(super) async fn holders(&self, key: &LockKey) -> Result<Vec<AcquireRequest>> {
        let leases = self.memory().inspect(key).await?.leases;
        let holds = |request: &&AcquireRequest| {
            request.keys().contains(key)
                && leases.iter().any(|lease| !lease.released && lease.holder == *request.holder())
        };
        Ok(self.requests.lock().unwrap().values().filter(holds).cloned().collect())
    }
}

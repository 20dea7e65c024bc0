//! The operations of a vector as calls to a backend. Each `acquire` is a task, so that it can wait
//! during other calls.

use std::{mem::take, sync::Arc};

use leasehold::{
    Capability, Downgrade, Effect, Error, Extension, KeyState, LeaseId, LockBackend, LockKey,
    Release, Result, Timestamp,
    backend::{Acquire, AcquireRequest, TryAcquire},
};
use tokio::task::JoinHandle;

use super::{Event, Operation, Outcome};

/// A backend, and its waiting `acquire` calls.
#[derive(Debug)]
pub(crate) struct Calls {
    backend: Arc<dyn LockBackend>,
    waiting: Vec<(LeaseId, JoinHandle<Result<Acquire>>)>,
}

impl Calls {
    pub(crate) const fn new(backend: Arc<dyn LockBackend>) -> Self {
        Self { backend, waiting: Vec::new() }
    }

    pub(crate) fn can(&self, capability: Capability) -> bool {
        self.backend.capabilities().has(capability)
    }

    /// Makes a call that does not wait in the queue.
    pub(crate) async fn make(&mut self, operation: &Operation) -> Outcome {
        let backend = &self.backend;
        let done = match operation {
            Operation::TryAcquire(request) => backend.try_acquire(request).await.map(tried),
            Operation::Extend { key, id, ttl } => {
                backend.extend(key, *id, *ttl).await.map(extended)
            }
            Operation::Downgrade { key, id } => match backend.downgrader() {
                Some(downgrading) => downgrading.downgrade(key, *id).await.map(downgraded),
                None => Err(Error::unsupported("downgrading")),
            },
            Operation::Release { key, id } => backend.release(key, *id).await.map(released),
            Operation::Revoke { key } => match backend.admin() {
                Some(admin) => admin.revoke(key).await.map(|done| Outcome::Revoked(done.leases)),
                None => Err(Error::unsupported("revocation")),
            },
            Operation::RevokeLease { key, token } => match backend.admin() {
                Some(admin) => {
                    admin.revoke_lease(key, *token).await.map(|done| Outcome::Revoked(done.leases))
                }
                None => Err(Error::unsupported("revocation")),
            },
            Operation::Cancel { id, .. } => {
                self.cancel(*id).await;
                Ok(Outcome::Nothing)
            }
            Operation::Acquire { .. } | Operation::Tick => Ok(Outcome::Nothing),
        };
        done.unwrap_or_else(|error| refused(&error))
    }

    /// Starts an `acquire` that may wait during other calls.
    pub(crate) fn wait(&mut self, request: &AcquireRequest, deadline: Timestamp) {
        let (backend, request, id) = (Arc::clone(&self.backend), request.clone(), request.id());
        let task = tokio::spawn(async move { backend.acquire(&request, deadline).await });
        self.waiting.push((id, task));
    }

    /// What came of the `acquire` that was started last, if it has ended.
    pub(crate) async fn answered(&mut self) -> Option<Outcome> {
        let (_, task) = self.waiting.pop_if(|(_, task)| task.is_finished())?;
        Some(match ended(task).await {
            Ok(Acquire::Granted(grant)) => Outcome::Granted(grant.token),
            Ok(Acquire::TimedOut(_)) => Outcome::TimedOut,
            Err(error) => refused(&error),
        })
    }

    async fn cancel(&mut self, id: LeaseId) {
        for (_, task) in self.waiting.extract_if(.., |(waiting, _)| *waiting == id) {
            task.abort();
            let _cancelled = task.await;
        }
    }

    /// The waiters whose wait ended, in the order in which they came.
    pub(crate) async fn events(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        for (id, task) in take(&mut self.waiting) {
            if !task.is_finished() {
                self.waiting.push((id, task));
                continue;
            }
            match ended(task).await {
                Ok(Acquire::Granted(grant)) => {
                    events.push(Event::Granted { id, token: grant.token });
                }
                Ok(Acquire::TimedOut(_)) => events.push(Event::TimedOut { id }),
                // The waiter's id was given up. The specification has no event for that.
                Err(_) => {}
            }
        }
        events
    }

    pub(crate) async fn inspect(&self, key: &LockKey) -> KeyState {
        let state = self.backend.inspect(key).await;
        state.unwrap_or_else(|error| panic!("the backend failed: {error}"))
    }
}

async fn ended(task: JoinHandle<Result<Acquire>>) -> Result<Acquire> {
    task.await.unwrap_or_else(|panicked| panic!("{panicked}"))
}

fn refused(error: &Error) -> Outcome {
    assert_eq!(error.effect(), Effect::None, "the backend failed: {error}");
    Outcome::Refused(error.kind())
}

fn tried(outcome: TryAcquire) -> Outcome {
    match outcome {
        TryAcquire::Granted(grant) => Outcome::Granted(grant.token),
        TryAcquire::Held(held) => Outcome::Held(held.reason),
    }
}

fn extended(outcome: Extension) -> Outcome {
    match outcome {
        Extension::Extended => Outcome::Extended,
        Extension::Lost => Outcome::Lost,
    }
}

fn downgraded(outcome: Downgrade) -> Outcome {
    match outcome {
        Downgrade::Downgraded => Outcome::Downgraded,
        Downgrade::Lost => Outcome::Lost,
    }
}

fn released(outcome: Release) -> Outcome {
    match outcome {
        Release::Released => Outcome::Released,
        Release::NotHeld => Outcome::NotHeld,
    }
}

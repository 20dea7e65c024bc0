//! A backend that records the calls to it.

use std::sync::Arc;

use leasehold::{KeySummary, LockBackend, Result, backend::ExtendRequest};
use smallvec::SmallVec;

use super::{Recording, convert, pending::Pending, probe::QueueProbe};
use crate::{
    call::{Request, Response, backend_by_call, unsupported},
    history::{Call, History},
};

/// A backend wrapper that records the calls it forwards as a [`History`].
///
/// Use it directly, or under a [`Locker`](leasehold::Locker). Clones record as the same client, and
/// [`client`](Self::client) creates another. See the [module
/// documentation](crate::history#checking-a-real-server) for an example.
///
/// A call that is cancelled, or fails with an unknown effect, stays open until it is
/// [settled](Recording::settle). Listings are forwarded but not recorded.
/// [`keep_permits`](leasehold::backend::DowngradeBackend::keep_permits) and handovers are rejected,
/// because a history cannot represent them.
///
/// # Cancellation safety
/// The same as for the inner backend. A cancelled call is recorded without an outcome.
#[derive(Debug)]
pub struct Recorder<B: ?Sized> {
    recording: Recording,
    client: Arc<str>,
    inner: Arc<B>,
    /// Whether calls are forwarded for which a history has no operation.
    forwards_all: bool,
}

impl<B: LockBackend> Recorder<B> {
    /// Wraps a backend that talks to a server, where a cancelled or failed call may still take
    /// effect later.
    #[must_use]
    pub fn new(backend: B) -> Self {
        let recording = Recording::new(backend.runtime());
        Self::over(backend, recording, "c0")
    }

    /// Wraps another client of the same locks, such as a second connection, and adds its calls to
    /// `recording`.
    #[must_use]
    pub fn over(backend: B, recording: Recording, client: impl Into<Arc<str>>) -> Self {
        Self { recording, client: client.into(), inner: Arc::new(backend), forwards_all: false }
    }

    /// Forwards handovers and `keep_permits` too. The history can't be checked beyond the first
    /// call that does not [fit](Request::fits_a_history).
    pub(crate) const fn forwarding_all(mut self) -> Self {
        self.forwards_all = true;
        self
    }
}

impl<B: LockBackend> Recorder<QueueProbe<B>> {
    /// Wraps an in-process backend, where a cancelled call has no later effect, and a waiting
    /// acquire joins the queue when it is first polled.
    #[must_use]
    pub fn in_process(backend: B) -> Self {
        let recording = Recording::in_process(backend.runtime());
        let probe = QueueProbe::new(backend, recording.clone());
        Self::over(probe, recording, "c0")
    }
}

impl<B: LockBackend + ?Sized> Recorder<B> {
    /// Returns a handle to the same backend that records its calls under `name`.
    #[must_use]
    pub fn client(&self, name: impl Into<Arc<str>>) -> Self {
        Self { client: name.into(), ..self.clone() }
    }

    /// Returns the calls of all clients so far.
    #[must_use]
    pub fn history(&self) -> History {
        self.recording.history()
    }

    /// Returns the recording that this recorder writes to.
    #[must_use]
    pub const fn recording(&self) -> &Recording {
        &self.recording
    }

    /// Returns the wrapped backend. Direct calls to it are not recorded.
    #[must_use]
    pub fn unrecorded(&self) -> Arc<B> {
        Arc::clone(&self.inner)
    }

    async fn call(&self, ask: Request) -> Result<Response> {
        match &ask {
            // A history could not explain what the key shows afterwards.
            _ if !self.forwards_all && !ask.fits_a_history() => return Err(unsupported()),
            // A history has no operation for a summary, so this inspects the whole state instead.
            Request::Summary(key) => return Ok(KeySummary::from(&self.inspect(key).await?).into()),
            _ => {}
        }
        let calls = self.begin(&ask);
        let answer = ask.send_to(&*self.inner).await;
        for (call, outcome) in calls.into_iter().zip(convert::outcomes(&answer)) {
            call.answered(outcome);
        }
        answer
    }

    /// Opens an operation in the history: one for each lease of a batch, and none for a listing.
    fn begin(&self, ask: &Request) -> SmallVec<Pending<'_>, 1> {
        let name = |id| self.recording.name(&self.client, id);
        let extend = |lease: &ExtendRequest| Call::Extend {
            lease: name(lease.id),
            key: convert::key(&lease.key),
            ttl_ns: convert::nanos(lease.ttl.get()),
        };
        let waiting_id = match ask {
            Request::Acquire { request, .. } => Some(request.id()),
            _ => None,
        };
        let open = |call| {
            let op = self.recording.invoke(&self.client, waiting_id, call);
            Pending::new(&self.recording, op, waiting_id)
        };
        let call = match ask {
            Request::TryAcquire(request) => {
                Call::TryAcquire(convert::request(name(request.id()), request))
            }
            Request::Acquire { request, deadline } => {
                // The recording's clock may differ from the backend's.
                let now = self.recording.clock();
                let deadline_ns = (now + deadline.since(self.runtime().now())).as_nanos();
                Call::Acquire {
                    request: convert::request(name(request.id()), request),
                    deadline_ns,
                }
            }
            Request::Resume(request) => {
                Call::TryAcquire(convert::request(name(request.to().id()), request.to()))
            }
            Request::Extend(lease) | Request::Detach(lease) => extend(lease),
            Request::ExtendMany { leases, .. } => {
                return leases.iter().map(|lease| open(extend(lease))).collect();
            }
            Request::Downgrade { key, id } => {
                Call::Downgrade { lease: name(*id), key: convert::key(key) }
            }
            Request::Release { key, id } => {
                Call::Release { lease: name(*id), key: convert::key(key) }
            }
            Request::Inspect(key) => Call::Inspect { key: convert::key(key) },
            Request::Revoke(key) => Call::Revoke { key: convert::key(key) },
            Request::RevokeLease { key, token } => {
                Call::RevokeLease { key: convert::key(key), token: token.get() }
            }
            Request::KeepPermits { .. }
            | Request::Raise { .. }
            | Request::Summary(_)
            | Request::List(_) => {
                return SmallVec::new();
            }
        };
        SmallVec::inline([open(call)])
    }
}

impl<B: ?Sized> Clone for Recorder<B> {
    fn clone(&self) -> Self {
        Self {
            recording: self.recording.clone(),
            client: Arc::clone(&self.client),
            inner: Arc::clone(&self.inner),
            forwards_all: self.forwards_all,
        }
    }
}

backend_by_call!(impl<B: LockBackend + ?Sized> LockBackend for Recorder<B> as inner, handover if forwards_all);

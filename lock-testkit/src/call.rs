//! Calls to a backend as values, for backends that handle every call in one function.

use leasehold::{
    Downgrade, Error, ErrorKind, Extension, FencingToken, KeyPage, KeyState, KeySummary, LeaseId,
    ListRequest, LockBackend, LockKey, Release, Result, Revoked, Timestamp,
    backend::{
        Acquire, AcquireRequest, ExtendRequest, Grant, Raise, Resume, ResumeRequest, TryAcquire,
    },
};

/// A call to a backend, with its arguments.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    TryAcquire(AcquireRequest),
    Acquire { request: AcquireRequest, deadline: Timestamp },
    Extend(ExtendRequest),
    ExtendMany { leases: Vec<ExtendRequest>, deadline: Timestamp },
    Downgrade { key: LockKey, id: LeaseId },
    KeepPermits { key: LockKey, id: LeaseId, permits: u32 },
    Detach(ExtendRequest),
    Resume(ResumeRequest),
    Raise { key: LockKey, id: LeaseId, token: FencingToken },
    Release { key: LockKey, id: LeaseId },
    Inspect(LockKey),
    Summary(LockKey),
    Revoke(LockKey),
    RevokeLease { key: LockKey, token: FencingToken },
    List(ListRequest),
}

macro_rules! answers {
    ($($name:ident($outcome:ty),)*) => {
        /// What a backend answers to a [`Request`], unless the call failed.
        #[derive(Clone, Debug)]
        pub(crate) enum Response {
            $($name($outcome),)*
        }

        $(impl From<$outcome> for Response {
            fn from(outcome: $outcome) -> Self {
                Self::$name(outcome)
            }
        }

        impl TryFrom<Response> for $outcome {
            type Error = Error;

            fn try_from(answer: Response) -> Result<Self> {
                match answer {
                    Response::$name(outcome) => Ok(outcome),
                    other => Err(mismatched_answer(&other)),
                }
            }
        })*
    };
}

answers! {
    TryAcquire(TryAcquire),
    Acquire(Acquire),
    Extend(Extension),
    ExtendMany(Vec<Result<Extension>>),
    Downgrade(Downgrade),
    Resume(Resume),
    Raise(Raise),
    Release(Release),
    Inspect(KeyState),
    Summary(KeySummary),
    Revoke(Revoked),
    List(KeyPage),
}

fn mismatched_answer(answer: &Response) -> Error {
    let message = format!("the answer belongs to another call: {answer:?}");
    Error::new(ErrorKind::Internal, leasehold::Effect::Unknown, message)
}

/// The error of a call that the backend does not support.
pub(crate) fn unsupported() -> Error {
    Error::unsupported("the backend can't do this")
}

impl Response {
    /// The grant, if a lease was granted.
    pub(crate) const fn grant(&self) -> Option<&Grant> {
        match self {
            Self::TryAcquire(TryAcquire::Granted(grant))
            | Self::Acquire(Acquire::Granted(grant))
            | Self::Resume(Resume::Granted(grant)) => Some(grant),
            _ => None,
        }
    }

    /// As [`grant`](Self::grant), to date it on another clock.
    pub(crate) const fn grant_mut(&mut self) -> Option<&mut Grant> {
        match self {
            Self::TryAcquire(TryAcquire::Granted(grant))
            | Self::Acquire(Acquire::Granted(grant))
            | Self::Resume(Resume::Granted(grant)) => Some(grant),
            _ => None,
        }
    }
}

impl Request {
    /// Whether a history has an operation for this call, or needs none.
    pub(crate) const fn fits_a_history(&self) -> bool {
        !matches!(self, Self::KeepPermits { .. } | Self::Resume(_) | Self::Raise { .. })
    }

    /// The request, if the call asks for a lease.
    pub(crate) const fn acquire_request(&self) -> Option<&AcquireRequest> {
        match self {
            Self::TryAcquire(request) | Self::Acquire { request, .. } => Some(request),
            Self::Resume(request) => Some(request.to()),
            _ => None,
        }
    }

    /// The keys that the call names.
    pub(crate) fn keys(&self) -> Vec<&LockKey> {
        match self {
            Self::TryAcquire(request) | Self::Acquire { request, .. } => {
                request.keys().iter().collect()
            }
            Self::ExtendMany { leases, .. } => leases.iter().map(|lease| &lease.key).collect(),
            Self::Resume(request) => vec![request.to().key()],
            Self::Extend(lease) | Self::Detach(lease) => vec![&lease.key],
            Self::Downgrade { key, .. }
            | Self::KeepPermits { key, .. }
            | Self::Raise { key, .. }
            | Self::Release { key, .. }
            | Self::Inspect(key)
            | Self::Summary(key)
            | Self::Revoke(key)
            | Self::RevokeLease { key, .. } => vec![key],
            Self::List(_) => Vec::new(),
        }
    }

    /// Makes this call to `backend`.
    pub(crate) async fn send_to<B: LockBackend + ?Sized>(&self, backend: &B) -> Result<Response> {
        Ok(match self {
            Self::TryAcquire(request) => backend.try_acquire(request).await?.into(),
            Self::Acquire { request, deadline } => {
                backend.acquire(request, *deadline).await?.into()
            }
            Self::Extend(ExtendRequest { key, id, ttl }) => {
                backend.extend(key, *id, *ttl).await?.into()
            }
            Self::ExtendMany { leases, deadline } => {
                let batch = backend.batch().ok_or_else(unsupported)?;
                batch.extend_many(leases, *deadline).await.into()
            }
            Self::Downgrade { key, id } => {
                let downgrader = backend.downgrader().ok_or_else(unsupported)?;
                downgrader.downgrade(key, *id).await?.into()
            }
            Self::KeepPermits { key, id, permits } => {
                let downgrader = backend.downgrader().ok_or_else(unsupported)?;
                downgrader.keep_permits(key, *id, *permits).await?.into()
            }
            Self::Detach(ExtendRequest { key, id, ttl }) => {
                backend.handover().ok_or_else(unsupported)?.detach(key, *id, *ttl).await?.into()
            }
            Self::Resume(request) => {
                backend.handover().ok_or_else(unsupported)?.resume(request).await?.into()
            }
            Self::Raise { key, id, token } => {
                backend.voter().ok_or_else(unsupported)?.raise(key, *id, *token).await?.into()
            }
            Self::Release { key, id } => backend.release(key, *id).await?.into(),
            Self::Inspect(key) => backend.inspect(key).await?.into(),
            Self::Summary(key) => backend.summary(key).await?.into(),
            Self::Revoke(key) => backend.admin().ok_or_else(unsupported)?.revoke(key).await?.into(),
            Self::RevokeLease { key, token } => {
                backend.admin().ok_or_else(unsupported)?.revoke_lease(key, *token).await?.into()
            }
            Self::List(request) => {
                backend.admin().ok_or_else(unsupported)?.list(request).await?.into()
            }
        })
    }
}

/// Implements the traits of a backend by its `async fn call(&self, Request) -> Result<Response>`.
macro_rules! backend_by_call {
    // A wrapper: its calls go through `call`, and everything else comes from the backend in its
    // field `inner`. `$hands_over` names a field that must be true for handovers.
    (
        impl<B: LockBackend $(+ ?$sized:ident)?> LockBackend for $wrapper:ty as inner
        $(, handover if $hands_over:ident)?
    ) => {
        $crate::call::backend_by_call! {
            impl<B: LockBackend $(+ ?$sized)?> LockBackend for $wrapper {
                fn capabilities(&self) -> Capabilities {
                    self.inner.capabilities()
                }

                fn runtime(&self) -> &Runtime {
                    self.inner.runtime()
                }

                fn batch(&self) -> Option<&dyn BatchBackend> {
                    self.inner.batch().map(|_| self as &dyn BatchBackend)
                }

                fn admin(&self) -> Option<&dyn AdminBackend> {
                    self.inner.admin().map(|_| self as &dyn AdminBackend)
                }

                fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
                    self.inner.downgrader().map(|_| self as &dyn DowngradeBackend)
                }

                async fn sign_off(&self) -> Result<()> {
                    self.inner.sign_off().await
                }

                fn voter(&self) -> Option<&dyn VotingBackend> {
                    self.inner.voter()
                }

                fn handover(&self) -> Option<&dyn HandoverBackend> {
                    $(self.$hands_over.then_some(())?;)?
                    self.inner.handover().map(|_| self as &dyn HandoverBackend)
                }

                fn inner_backend(&self) -> Option<&dyn LockBackend> {
                    Some(&self.inner)
                }
            }
            fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
                if let Some(admin) = self.inner.admin() {
                    admin.watch_revocations(listener);
                }
            }
        }
    };
    // A backend that inherits no default of the trait.
    (
        impl $(<$inner:ident: LockBackend $(+ ?$sized:ident)?>)? LockBackend for $backend:ty {
            $($accessors:tt)*
        }
        $($watch_revocations:tt)*
    ) => {
        $crate::call::backend_by_call! {
            #[deny(clippy::missing_trait_methods)]
            operations of $(<$inner: LockBackend $(+ ?$sized)?>)? ($backend) {
                $($accessors)*

                async fn check_health(&self) -> Result<leasehold::HealthReport> {
                    leasehold::HealthReport::of(self).await
                }

                fn fence_name(&self, key: &LockKey) -> String {
                    self.inner_backend().map_or_else(|| key.as_str().to_owned(), |it| it.fence_name(key))
                }

                fn first_connection(&self) -> Option<leasehold::backend::Connecting<'_>> {
                    self.inner_backend()?.first_connection()
                }
            }
            $($watch_revocations)*
        }
    };
    // Only the operations. The backends of tests use this, and include this file by its path.
    (
        $(#[$lint:meta])?
        operations of $(<$inner:ident: LockBackend $(+ ?$sized:ident)?>)? ($backend:ty) {
            $($accessors:tt)*
        }
        $($watch_revocations:tt)*
    ) => {
        const _: () = {
            use std::sync::Weak;

            use leasehold::{backend::{Acquire, AcquireRequest, AdminBackend, BatchBackend, DowngradeBackend, ExtendRequest, HandoverBackend, Raise, Resume, ResumeRequest, RevocationListener, TryAcquire, VotingBackend}, Capabilities, Downgrade, Extension, FencingToken, KeyPage, KeyState, KeySummary, LeaseId, ListRequest, LockBackend, LockKey, Release, Result, Revoked, Runtime, Timestamp, Ttl, async_trait};

            use $crate::call::Request;

            #[async_trait]
            $(#[$lint])?
            impl $(<$inner: LockBackend $(+ ?$sized)?>)? LockBackend for $backend {
                $($accessors)*

                async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
                    self.call(Request::TryAcquire(request.clone())).await?.try_into()
                }

                async fn acquire(
                    &self,
                    request: &AcquireRequest,
                    deadline: Timestamp,
                ) -> Result<Acquire> {
                    self.call(Request::Acquire { request: request.clone(), deadline }).await?.try_into()
                }

                async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
                    let lease = ExtendRequest { key: key.clone(), id, ttl };
                    self.call(Request::Extend(lease)).await?.try_into()
                }

                async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
                    self.call(Request::Release { key: key.clone(), id }).await?.try_into()
                }

                async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
                    self.call(Request::Inspect(key.clone())).await?.try_into()
                }

                async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
                    self.call(Request::Summary(key.clone())).await?.try_into()
                }
            }

            #[async_trait]
            #[deny(clippy::missing_trait_methods)]
            impl $(<$inner: LockBackend $(+ ?$sized)?>)? BatchBackend for $backend {
                async fn extend_many(
                    &self,
                    leases: &[ExtendRequest],
                    deadline: Timestamp,
                ) -> Vec<Result<Extension>> {
                    let ask = Request::ExtendMany { leases: leases.to_vec(), deadline };
                    let answers = self.call(ask).await.and_then(TryInto::try_into);
                    answers.unwrap_or_else(|error| vec![Err(error); leases.len()])
                }
            }

            #[async_trait]
            #[deny(clippy::missing_trait_methods)]
            impl $(<$inner: LockBackend $(+ ?$sized)?>)? AdminBackend for $backend {
                async fn revoke(&self, key: &LockKey) -> Result<Revoked> {
                    self.call(Request::Revoke(key.clone())).await?.try_into()
                }

                async fn revoke_lease(&self, key: &LockKey, token: FencingToken) -> Result<Revoked> {
                    self.call(Request::RevokeLease { key: key.clone(), token }).await?.try_into()
                }

                async fn list(&self, request: &ListRequest) -> Result<KeyPage> {
                    self.call(Request::List(request.clone())).await?.try_into()
                }

                $($watch_revocations)*
            }

            #[async_trait]
            #[deny(clippy::missing_trait_methods)]
            impl $(<$inner: LockBackend $(+ ?$sized)?>)? DowngradeBackend for $backend {
                async fn downgrade(&self, key: &LockKey, id: LeaseId) -> Result<Downgrade> {
                    self.call(Request::Downgrade { key: key.clone(), id }).await?.try_into()
                }

                async fn keep_permits(
                    &self,
                    key: &LockKey,
                    id: LeaseId,
                    permits: u32,
                ) -> Result<Downgrade> {
                    let ask = Request::KeepPermits { key: key.clone(), id, permits };
                    self.call(ask).await?.try_into()
                }
            }

            #[async_trait]
            impl $(<$inner: LockBackend $(+ ?$sized)?>)? HandoverBackend for $backend {
                async fn detach(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
                    let lease = ExtendRequest { key: key.clone(), id, ttl };
                    self.call(Request::Detach(lease)).await?.try_into()
                }

                async fn resume(&self, request: &ResumeRequest) -> Result<Resume> {
                    self.call(Request::Resume(request.clone())).await?.try_into()
                }
            }

            #[async_trait]
            impl $(<$inner: LockBackend $(+ ?$sized)?>)? VotingBackend for $backend {
                async fn raise(
                    &self,
                    key: &LockKey,
                    id: LeaseId,
                    token: FencingToken,
                ) -> Result<Raise> {
                    self.call(Request::Raise { key: key.clone(), id, token }).await?.try_into()
                }
            }
        };
    };
}
pub(crate) use backend_by_call;

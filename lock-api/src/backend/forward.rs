//! Forwarding implementations of `LockBackend` for `Arc` and `Box`.

use std::sync::Arc;

use async_trait::async_trait;

use super::{
    AdminBackend, BatchBackend, Capabilities, DowngradeBackend, HandoverBackend, LockBackend,
    VotingBackend,
};
use crate::{
    Extension, HealthReport, KeyState, KeySummary, LeaseId, LockKey, Release, Result, Runtime,
    Timestamp, Ttl,
    backend::{Acquire, AcquireRequest, Connecting, TryAcquire},
};

macro_rules! forward {
    ($pointer:ident) => {
        #[async_trait]
        #[deny(clippy::missing_trait_methods)]
        impl<T: LockBackend + ?Sized> LockBackend for $pointer<T> {
            async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
                (**self).try_acquire(request).await
            }

            async fn acquire(
                &self,
                request: &AcquireRequest,
                deadline: Timestamp,
            ) -> Result<Acquire> {
                (**self).acquire(request, deadline).await
            }

            async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
                (**self).extend(key, id, ttl).await
            }

            async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
                (**self).release(key, id).await
            }

            async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
                (**self).inspect(key).await
            }

            async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
                (**self).summary(key).await
            }

            fn capabilities(&self) -> Capabilities {
                (**self).capabilities()
            }

            fn runtime(&self) -> &Runtime {
                (**self).runtime()
            }

            fn batch(&self) -> Option<&dyn BatchBackend> {
                (**self).batch()
            }

            fn admin(&self) -> Option<&dyn AdminBackend> {
                (**self).admin()
            }

            fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
                (**self).downgrader()
            }

            async fn check_health(&self) -> Result<HealthReport> {
                (**self).check_health().await
            }

            fn fence_name(&self, key: &LockKey) -> String {
                (**self).fence_name(key)
            }

            fn first_connection(&self) -> Option<Connecting<'_>> {
                (**self).first_connection()
            }

            async fn sign_off(&self) -> Result<()> {
                (**self).sign_off().await
            }

            fn voter(&self) -> Option<&dyn VotingBackend> {
                (**self).voter()
            }

            fn handover(&self) -> Option<&dyn HandoverBackend> {
                (**self).handover()
            }

            fn inner_backend(&self) -> Option<&dyn LockBackend> {
                (**self).inner_backend()
            }
        }
    };
}

forward!(Arc);
forward!(Box);

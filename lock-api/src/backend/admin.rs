//! What an operator can do with the leases of others.

use std::sync::Weak;

use async_trait::async_trait;

use super::RevocationListener;
use crate::{KeyPage, ListRequest, LockKey, Result, Revoked};

/// Administration of a backend, reached by [`LockBackend::admin`](crate::LockBackend::admin).
#[async_trait]
pub trait AdminBackend: Send + Sync {
    /// Removes every live lease of `key`, also one that lasts only because of its minimum hold. The
    /// next waiter is granted, and the next token is still greater than all before.
    ///
    /// The former holders may not have noticed yet: only the token protects the resource from them.
    ///
    /// # Errors
    /// The backend failed.
    async fn revoke(&self, key: &LockKey) -> Result<Revoked>;

    /// One page of the keys in use that begin with the request's prefix, taken literally.
    ///
    /// Each key is read at one instant, but not all at the same one. A key that is held or waited
    /// for from the beginning of the first page to the end of the last is on one of them. Nothing
    /// more is promised: the keys may come in any order, a key may be on several pages, and a page
    /// may have fewer keys than asked for (even none) or a few more.
    ///
    /// # Errors
    /// [`Invalid`](crate::ErrorKind::Invalid) for a cursor of another backend; or the backend
    /// failed.
    ///
    /// # Cancellation safety
    /// Changes nothing.
    async fn list(&self, request: &ListRequest) -> Result<KeyPage>;

    /// Notifies `listener` of every revocation that reaches this process, and of every forward step
    /// of the backend's clock that its answers show, until the listener is dropped. This is best
    /// effort, and as soon as possible. If a notification is lost, the next renewal finds the lease
    /// lost. Until then the fencing token protects the resource.
    ///
    /// A locker calls this again when its tasks moved to another executor, because the backend's
    /// subscription may have ended with the old one.
    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>);
}

//! Downcasts a quorum's nodes to their concrete type.

use std::{
    any::{Any, type_name},
    sync::Arc,
};

use super::{QuorumBackend, join::Absent};
use crate::{Error, LockBackend, Result};

impl QuorumBackend {
    /// Returns the number of nodes that must grant a lease: a majority, or [all](Self::all) of
    /// them.
    #[must_use]
    pub fn needed(&self) -> usize {
        self.0.needed
    }

    /// Returns the nodes in their original order, downcast to `B`.
    ///
    /// Use this for backend-specific operations such as preflight checks. A `B` is also found
    /// inside an `Arc`, a `Box` or a [wrapper](LockBackend::inner_backend).
    ///
    /// ```
    /// # fn main() -> leasehold::Result<()> {
    /// use leasehold::wrap::QuorumBackend;
    /// use leasehold_memory::MemoryBackend;
    ///
    /// let quorum = QuorumBackend::new([(); 3].map(|()| MemoryBackend::new()))?;
    /// let reached = quorum.nodes::<MemoryBackend>().into_iter().flatten().count();
    /// assert!(reached >= quorum.needed());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Each node has its own result. It is the connection error if the node has not been reached
    /// yet, or [`Unsupported`](crate::ErrorKind::Unsupported) if the node is not a `B`.
    #[must_use]
    pub fn nodes<B: LockBackend>(&self) -> Vec<Result<&B>> {
        self.0.nodes.iter().map(|node| find(&*node.server)).collect()
    }
}

/// The outermost `B` among this backend and those that it wraps.
fn find<'a, B: LockBackend>(node: &'a (dyn LockBackend + 'static)) -> Result<&'a B> {
    let any: &dyn Any = node;
    if let Some(found) = any.downcast_ref().or_else(|| behind_pointer(any)) {
        return Ok(found);
    }
    if let Some(absent) = any.downcast_ref::<Absent>() {
        return find(absent.reach()?);
    }
    match behind_pointer::<dyn LockBackend>(any).or_else(|| node.inner_backend()) {
        Some(inner) => find(inner),
        None => Err(Error::unsupported(format!("the node is no `{}`", type_name::<B>()))),
    }
}

fn behind_pointer<B: ?Sized + 'static>(any: &dyn Any) -> Option<&B> {
    let shared = any.downcast_ref::<Arc<B>>().map(|shared| &**shared);
    shared.or_else(|| any.downcast_ref::<Box<B>>().map(|boxed| &**boxed))
}

//! A shared pointer that keeps compile times short.

use std::{borrow::Borrow, fmt, ops::Deref, sync::Arc};

/// An `Arc` that is `Send` and `Sync` by its own type.
///
/// To prove the future of an `#[async_trait]` method `Send`, the compiler walks through every type
/// that it can reach, many times and without a cache. Here that walk ends. It also ends at a
/// `dyn Future + Send`, which is why rare paths use `.boxed()` and not `Box::pin`. A large one
/// returns a `BoxFuture`: an `async fn` is also compiled again in each unit that awaits it.
pub struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    /// Moves the value to the heap.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}

impl<T: fmt::Debug> fmt::Debug for Opaque<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

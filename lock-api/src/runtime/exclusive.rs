//! A wrapper that makes a value `Sync` by allowing only exclusive access.

use std::fmt;

use crate::mutex::Mutex;

/// A value that is only used through `&mut`, such as a pending future. The mutex makes it `Sync`,
/// and is never locked.
pub(crate) struct Exclusive<T>(Mutex<T>);

impl<T> Exclusive<T> {
    pub(crate) const fn new(inner: T) -> Self {
        Self(Mutex::new(inner))
    }

    pub(crate) fn get_mut(&mut self) -> &mut T {
        self.0.get_mut()
    }
}

impl<T> fmt::Debug for Exclusive<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exclusive").finish_non_exhaustive()
    }
}

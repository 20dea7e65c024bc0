//! State that a forked child replaces with its own.
//!
//! A fork copies only the calling thread. In the child, a mutex that another thread held stays
//! locked forever, including one inside a channel or a `Notify`. The child must therefore neither
//! use nor drop anything that it inherited from such a thread.

use std::{fmt, mem, ops::Deref, sync::OnceLock};

/// A value that belongs to the process that created it. A forked child gets a new one on first use,
/// and leaks the inherited one.
pub(crate) struct PerProcess<T> {
    process: forkguard::Guard,
    /// `None` only during the drop.
    value: Option<T>,
    /// Set only in a child, which may fork again.
    in_child: OnceLock<Box<Self>>,
}

impl<T> PerProcess<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { process: forkguard::new(), value: Some(value), in_child: OnceLock::new() }
    }

    /// Whether this was created before a fork. It costs no system call.
    #[inline]
    pub(crate) fn is_inherited(&self) -> bool {
        self.process.clone().detected_fork()
    }

    /// The value of this process. In a child, the first call creates it with `replace`.
    #[inline]
    pub(crate) fn get_or_replace(&self, replace: impl Fn() -> T) -> &T {
        match &self.value {
            Some(value) if !self.is_inherited() => value,
            _ => self.replacement(&replace),
        }
    }

    /// The value, unless it is the parent's.
    pub(crate) fn get_mut(&mut self) -> Option<&mut T> {
        if self.is_inherited() { None } else { self.value.as_mut() }
    }

    #[cold]
    fn replacement(&self, replace: &dyn Fn() -> T) -> &T {
        self.in_child.get_or_init(|| Box::new(Self::new(replace()))).get_or_replace(replace)
    }
}

impl<T: Default> Default for PerProcess<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T: Default> Deref for PerProcess<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.get_or_replace(T::default)
    }
}

impl<T> Drop for PerProcess<T> {
    fn drop(&mut self) {
        if self.is_inherited() {
            mem::forget(self.value.take());
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for PerProcess<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) if !self.is_inherited() => value.fmt(f),
            _ => self.in_child.fmt(f),
        }
    }
}

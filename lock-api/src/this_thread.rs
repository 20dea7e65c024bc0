//! Detects restrictions on the current thread. A background thread must not block, and an exiting
//! thread has already lost some of its thread-locals.

use std::{
    cell::Cell,
    thread::{self, LocalKey, ThreadId},
};

use tokio::runtime::Handle;

thread_local! {
    static BACKGROUND: Cell<Option<ThreadId>> = const { Cell::new(None) };
    static AFTER_TOKIO: Canary = Canary::new();
}

/// Marks the calling thread as a background thread.
pub(crate) fn mark_as_background() {
    BACKGROUND.set(Some(thread::current().id()));
}

/// The id of the calling thread, if it is a background thread.
#[inline]
pub(crate) fn background_id() -> Option<ThreadId> {
    BACKGROUND.get()
}

/// Whether the caller runs on the thread of any background runtime.
#[inline]
#[must_use]
pub(crate) fn is_on_background_thread() -> bool {
    background_id().is_some()
}

/// Whether the caller runs in the destructor of a thread-local, and tokio's own thread-local may be
/// gone. Tokio then panics if a timer is set, a runtime is entered, or paused time is read.
#[inline]
#[must_use]
pub fn is_ending() -> bool {
    Canary::is_gone(&AFTER_TOKIO)
}

/// A thread-local that shows the end of its thread.
///
/// Thread-locals are destroyed in the reverse order of their first uses, so a canary goes before
/// all that were used before it, and tokio's is among those. To ask tokio each time would write to
/// a counter that all its threads share.
pub(crate) struct Canary {
    created_after_teardown: bool,
}

impl Canary {
    pub(crate) fn new() -> Self {
        let tokio = Handle::try_current();
        Self { created_after_teardown: tokio.is_err_and(|error| error.is_thread_local_destroyed()) }
    }

    #[inline]
    pub(crate) fn is_gone(canary: &'static LocalKey<Self>) -> bool {
        canary.try_with(|canary| canary.created_after_teardown).unwrap_or(true)
    }
}

impl Drop for Canary {
    /// A thread-local without a destructor would stay accessible.
    fn drop(&mut self) {}
}

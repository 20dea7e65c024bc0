//! A thread-local flag that marks an operation as fire-and-forget, visible through any wrappers.

use std::cell::Cell;

thread_local! {
    static UNAWAITED: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread is polling an operation whose caller goes on without its response, as when a
/// guard is dropped. The caller's next operation may then follow at once.
#[inline]
#[must_use]
pub fn is_unawaited() -> bool {
    UNAWAITED.get()
}

/// Polls such an operation. `poll` must not panic.
pub(crate) fn unawaited<T>(poll: impl FnOnce() -> T) -> T {
    let before = UNAWAITED.replace(true);
    let polled = poll();
    UNAWAITED.set(before);
    polled
}

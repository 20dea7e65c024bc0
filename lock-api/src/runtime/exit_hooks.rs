//! Ends claims when the process exits, and lets backends that are never dropped, such as one in a
//! `static`, sign off.
//!
//! Safe Rust has no `atexit`. The hooks therefore run when the main thread ends, or when the last
//! thread that has used a background runtime does, since the main thread may not be one of those.

use std::{
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use super::Runtime;
use crate::this_thread::is_on_background_thread;

static HOOKS: Mutex<Vec<Weak<dyn ExitHook>>> = Mutex::new(Vec::new());
/// The number of live [`UserThread`]s.
static USER_THREADS: AtomicUsize = AtomicUsize::new(0);

/// Work for the end of the process.
pub trait ExitHook: Send + Sync {
    /// Starts the work. The exiting thread waits for up to a second, until `in_progress` is
    /// dropped.
    ///
    /// This is called from the destructor of a thread-local. The process can go on afterwards, so
    /// it may be called again.
    fn before_exit(&self, in_progress: Box<dyn Send>);

    /// Whether the work would do harm if the process went on, so that only the end of the main
    /// thread may start it.
    fn needs_main_thread(&self) -> bool {
        false
    }
}

/// Runs `hook` before the process exits, unless it was dropped by then, or the runtime has no
/// background thread on which its work could finish.
pub fn add_exit_hook(runtime: &Runtime, hook: Weak<dyn ExitHook>) {
    if runtime.has_thread() {
        let mut hooks = HOOKS.lock().unwrap_or_else(PoisonError::into_inner);
        hooks.retain(|hook| hook.strong_count() > 0);
        hooks.push(hook);
    }
}

/// One of the program's own threads that has used a background runtime.
pub(super) struct UserThread {
    is_main: bool,
}

impl UserThread {
    pub(super) fn current() -> Option<Self> {
        (!is_on_background_thread()).then(|| {
            USER_THREADS.fetch_add(1, Ordering::Relaxed);
            Self { is_main: thread::current().name() == Some("main") }
        })
    }

    /// Records the end of this thread, and returns the hooks that it must run.
    pub(super) fn end(self) -> Vec<Arc<dyn ExitHook>> {
        let is_last = USER_THREADS.fetch_sub(1, Ordering::Relaxed) == 1;
        if !(self.is_main || is_last) {
            return Vec::new();
        }

        // After a fork, the mutex may belong to a thread that does not exist in this process.
        let Ok(hooks) = HOOKS.try_lock() else { return Vec::new() };
        // The latest hook runs first, so a locker ends its claims before its backend signs off.
        let mut live: Vec<_> = hooks.iter().rev().filter_map(Weak::upgrade).collect();
        drop(hooks);

        live.retain(|hook| self.is_main || !hook.needs_main_thread());
        live
    }
}

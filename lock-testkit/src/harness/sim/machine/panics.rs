//! Captures panics in tokio tasks. Tokio reports a panic only to whoever awaits the task, so a run
//! would otherwise pass although a detached task panicked.

use std::{cell::RefCell, panic, sync::Once};

use crate::execute::panic_words;

thread_local! {
    /// The messages of this thread's panics, while it is watched.
    static CAPTURED: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Starts capturing this thread's panics. The previous panic hook still runs.
pub(super) fn watch() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let _thread_is_ending = CAPTURED.try_with(|captured| {
                if let Some(messages) = captured.borrow_mut().as_mut() {
                    messages.push(panic_words(panic.payload()));
                }
            });
            previous_hook(panic);
        }));
    });

    CAPTURED.set(Some(Vec::new()));
}

/// Stops capturing, and returns the panic messages since [`watch`].
pub(super) fn take() -> Vec<String> {
    CAPTURED.take().unwrap_or_default()
}

/// Runs `work`, and returns the messages of the panics that were caught inside it.
pub(super) fn during(work: impl FnOnce()) -> Vec<String> {
    watch();
    work();
    take()
}

//! Notices the panics of tokio's tasks. Tokio keeps them for whoever awaits the task, so that of a
//! detached task would go unnoticed, and the run would pass without it.

use std::{cell::RefCell, panic, sync::Once};

use crate::execute::panic_words;

thread_local! {
    /// The messages of this thread's panics, while it is watched.
    static SEEN: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Notes the panics of this thread from now on. The panic hook that was set before still runs.
pub(super) fn watch() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let _thread_is_ending = SEEN.try_with(|seen| {
                seen.borrow_mut()
                    .iter_mut()
                    .for_each(|seen| seen.push(panic_words(panic.payload())));
            });
            before(panic);
        }));
    });
    SEEN.set(Some(Vec::new()));
}

/// The panics since [`watch`]. Later ones are not noted.
pub(super) fn take() -> Vec<String> {
    SEEN.take().unwrap_or_default()
}

pub(super) fn during(work: impl FnOnce()) -> Vec<String> {
    watch();
    work();
    take()
}

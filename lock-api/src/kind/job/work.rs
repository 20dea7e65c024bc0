//! Runs the user's work until it returns, panics or loses its lease.

use std::{
    any::Any,
    fmt::Display,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    task::Poll,
};

use futures::{FutureExt as _, future::BoxFuture};

use crate::{Effect, Error, ErrorKind, Result, locker::unless};

/// What a panic of the work does.
#[derive(Clone, Copy, Debug)]
pub(super) enum OnPanic {
    Unwind,
    FailRun,
}

impl OnPanic {
    /// Lets the panic go on, or returns it as an error.
    fn handle(self, panic: Box<dyn Any + Send>) -> Error {
        if matches!(self, Self::Unwind) {
            resume_unwind(panic);
        }

        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let text = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
        let message = format!("the work has panicked: {}", text.unwrap_or("no message"));
        Error::new(ErrorKind::Internal, Effect::Unknown, message)
    }
}

/// Runs `work` until it returns, panics, or loses its lease.
pub(super) fn supervise<F: Future + Unpin>(
    loss: BoxFuture<'static, Error>,
    on_panic: OnPanic,
    work: F,
) -> impl Future<Output = Result<F::Output>> {
    let mut working = unless(loss, work);
    poll_fn(move |context| match catch_unwind(AssertUnwindSafe(|| working.poll_unpin(context))) {
        Ok(polled) => polled,
        Err(panic) => Poll::Ready(Err(on_panic.handle(panic))),
    })
}

/// Why the work was not completed, for the log.
pub(super) fn failure_of<T, E: Display>(output: &Result<Result<T, E>>) -> Option<String> {
    match output {
        Ok(Ok(_)) => None,
        Ok(Err(error)) => Some(format!("{error:#}")),
        Err(interruption) => Some(format!("{interruption}")),
    }
}

//! Whether the shutdown of a locker has begun. Nothing is granted from then on.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::Locker;

#[derive(Debug, Default)]
pub(super) struct Closing {
    /// Every acquisition asks, and a token would take a mutex to answer.
    has_begun: AtomicBool,
    begun: CancellationToken,
}

impl Closing {
    pub(super) fn begin(&self) {
        self.has_begun.store(true, Ordering::SeqCst);
        self.begun.cancel();
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::SeqCst)
    }

    /// Waits until it has begun.
    pub(super) fn begun(&self) -> WaitForCancellationFutureOwned {
        self.begun.clone().cancelled_owned()
    }
}

impl Locker {
    pub(crate) fn is_closing(&self) -> bool {
        self.core.closing.has_begun()
    }

    /// Ready once the locker is being shut down.
    pub(crate) fn closing(&self) -> WaitForCancellationFutureOwned {
        self.core.closing.begun()
    }
}

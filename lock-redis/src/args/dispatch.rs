//! Lets a cancelled caller withdraw an acquire that is still in the send queue.

use std::sync::atomic::{AtomicU8, Ordering::SeqCst};

/// Decides the race between the task that sends a request and a caller that cancels it. Whichever
/// comes first wins.
#[derive(Debug, Default)]
pub(crate) struct Dispatch(AtomicU8);

impl Dispatch {
    const UNSENT: u8 = 0;
    const SENT: u8 = 1;
    const WITHDRAWN: u8 = 2;

    /// Marks the request as sent. False if it was withdrawn, and must not be sent.
    pub(crate) fn try_mark_sent(&self) -> bool {
        self.0.compare_exchange(Self::UNSENT, Self::SENT, SeqCst, SeqCst) != Err(Self::WITHDRAWN)
    }

    /// Withdraws the request. False if it was sent already.
    pub(crate) fn try_withdraw(&self) -> bool {
        self.0.compare_exchange(Self::UNSENT, Self::WITHDRAWN, SeqCst, SeqCst) != Err(Self::SENT)
    }

    /// Undoes a withdrawal, when the caller retries.
    pub(crate) fn reopen(&self) {
        let _was_sent = self.0.compare_exchange(Self::WITHDRAWN, Self::UNSENT, SeqCst, SeqCst);
    }
}

//! Warns once if the token of a grant is far ahead of the server's clock.
//!
//! A token is normally the time of its grant, in µs. But tokens never decrease, so they stay ahead
//! after the clock is set back. A fenced store may then reject them.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use leasehold::{FencingToken, observe};

/// How far a token may be ahead of the server's clock before that is logged.
const MAX_TOKEN_LEAD: Duration = Duration::from_secs(600);

pub(crate) struct TokenLeadWarning {
    /// The configured addresses, for the log.
    server: String,
    has_warned: AtomicBool,
}

impl TokenLeadWarning {
    pub(crate) const fn new(server: String) -> Self {
        Self { server, has_warned: AtomicBool::new(false) }
    }

    pub(crate) fn warn_if_too_far_ahead(&self, token: FencingToken, server_time: u64) {
        let by = Duration::from_micros(token.get().saturating_sub(server_time));
        if by > MAX_TOKEN_LEAD && !self.has_warned.swap(true, Ordering::Relaxed) {
            observe::warn!(
                server = self.server,
                ?by,
                "tokens are ahead of the server's clock: it was set back, or another server's clock is ahead. Locks still work, but fences reject tokens that are over an hour ahead"
            );
        }
    }
}

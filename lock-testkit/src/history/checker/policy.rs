//! The guarantees that a check can switch off.

/// The optional guarantees that a history is checked for. All are enabled by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// A lease id that was released or abandoned is never granted again.
    pub tombstones: bool,
    /// A waiter that is known to have been queued before another request started is granted first.
    ///
    /// A server is right to skip a waiter whose subscription is down, or whose process was paused
    /// for longer than the ticket TTL. A history does not show this, so disable the check where it
    /// can happen.
    pub fifo: bool,
    /// The contention reason `lease` requires a conflicting lease, and `queue` requires a waiter.
    /// If this is `false`, either one justifies either reason.
    pub honest_reasons: bool,
}

impl Policy {
    /// The full specification, with every guarantee enabled.
    pub const STRICT: Self = Self { tombstones: true, fifo: true, honest_reasons: true };
}

impl Default for Policy {
    fn default() -> Self {
        Self::STRICT
    }
}

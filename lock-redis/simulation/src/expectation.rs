//! Expectations that the workload checks itself.
//!
//! The workload does not know which faults were injected. It only records an unexpected response,
//! and the oracle decides after the run whether a fault excuses it.

use leasehold::fenced::Fence;

use crate::client_log::Time;

/// A response that violates `rule`, unless its `excuse` applies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnexpectedResponse {
    pub(crate) rule: &'static str,
    pub(crate) acquisition: usize,
    pub(crate) at: Time,
    pub(crate) excuse: Excuse,
}

/// The events that justify an unexpected response, if they happened after the request began.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Excuse {
    Nothing,
    /// An outage, a slot migration, a step of a server's clock or a revocation.
    Servers,
    /// Like `Servers`, except for the restart of a standalone server that keeps all its data.
    LostData,
    /// Any fault, or a revocation.
    AnyFault,
}

/// An access to the fenced value of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    pub(crate) key: usize,
    pub(crate) fence: Fence,
    /// Whether the store has confirmed the access.
    pub(crate) is_done: bool,
}

impl Access {
    /// Whether the store must reject `other` once it has accepted this access.
    pub(crate) fn fences_off(&self, other: &Self) -> bool {
        self.key == other.key
            && self.fence.token > other.fence.token
            && !(self.fence.shared && other.fence.shared)
    }
}

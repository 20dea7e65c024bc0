//! What a program can check by itself. It does not know the faults, so the judge has the last word.

use leasehold::fenced::Fence;

use crate::book::Time;

/// An answer that a program has not expected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Surprise {
    pub(crate) rule: &'static str,
    pub(crate) tenure: usize,
    pub(crate) at: Time,
    pub(crate) excuse: Excuse,
}

/// What excuses a surprise, if it has happened since the request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Excuse {
    Nothing,
    /// An outage, a migration, a step of the clock or a revocation.
    Servers,
    /// The same, but not the restart of one server that keeps all its data.
    LostData,
    /// Any fault, or a revocation.
    AnyFault,
}

/// An access to the fenced value of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    pub(crate) key: usize,
    pub(crate) fence: Fence,
    /// Whether the store has answered that it is done.
    pub(crate) is_done: bool,
}

impl Access {
    /// Whether the store refuses that access once it has seen this one.
    pub(crate) fn fences_off(&self, other: &Self) -> bool {
        self.key == other.key
            && self.fence.token > other.fence.token
            && !(self.fence.shared && other.fence.shared)
    }
}

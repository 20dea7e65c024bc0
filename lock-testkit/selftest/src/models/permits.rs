//! The model of a counting semaphore without expiry.

use leasehold_testkit::history::{Model, Window};

/// A counting semaphore.
#[derive(Clone, Copy, Debug)]
pub struct Permits {
    /// The total number of permits.
    pub limit: u32,
}

/// An operation with its number of permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermitsOp {
    /// Tries to acquire this many permits atomically.
    TryTake(u32),
    /// Releases this many permits.
    Give(u32),
}

/// What an operation returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermitsRet {
    /// The operation succeeded.
    Done,
    /// Too few permits were free to acquire, or held to release.
    Refused,
}

impl Model for Permits {
    /// The number of permits in use.
    type State = u32;
    type Op = PermitsOp;
    type Ret = PermitsRet;
    type Part = ();

    fn init(&self) -> u32 {
        0
    }

    fn step(
        &self,
        state: &u32,
        op: &PermitsOp,
        ret: Option<&PermitsRet>,
        _window: Window,
        next: &mut Vec<u32>,
    ) {
        let next_state = match *op {
            PermitsOp::TryTake(count) => {
                state.checked_add(count).filter(|in_use| *in_use <= self.limit)
            }
            PermitsOp::Give(count) => state.checked_sub(count),
        };

        match (next_state, ret) {
            (Some(next_state), Some(PermitsRet::Done) | None) => next.push(next_state),
            (None, Some(PermitsRet::Refused) | None) => next.push(*state),
            _ => {}
        }
    }

    fn is_pure(&self, _op: &PermitsOp, ret: &PermitsRet) -> bool {
        *ret == PermitsRet::Refused
    }

    fn same_effect(&self, one: &PermitsOp, other: &PermitsOp) -> bool {
        one == other
    }

    fn part(&self, _op: &PermitsOp) {}
}

//! The model of a mutex without expiry.

use leasehold_testkit::history::{Model, Window};

/// A mutex that only its owner can unlock. The state is the owner's id.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mutex;

/// An operation on the mutex, with the id of the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MutexOp {
    /// Tries to lock the mutex.
    TryLock(u32),
    /// Unlocks the mutex.
    Unlock(u32),
}

/// What an operation returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MutexRet {
    /// The operation succeeded.
    Done,
    /// The mutex was already locked, or the caller of `Unlock` is not its owner.
    Refused,
}

impl Model for Mutex {
    type State = Option<u32>;
    type Op = MutexOp;
    type Ret = MutexRet;
    type Part = ();

    fn init(&self) -> Option<u32> {
        None
    }

    fn step(
        &self,
        state: &Option<u32>,
        op: &MutexOp,
        ret: Option<&MutexRet>,
        _window: Window,
        next: &mut Vec<Option<u32>>,
    ) {
        let (succeeds, next_state) = match *op {
            MutexOp::TryLock(caller) if state.is_none() => (true, Some(caller)),
            MutexOp::Unlock(caller) if *state == Some(caller) => (true, None),
            MutexOp::TryLock(_) | MutexOp::Unlock(_) => (false, *state),
        };

        if ret.is_none_or(|ret| (*ret == MutexRet::Done) == succeeds) {
            next.push(next_state);
        }
    }

    fn is_pure(&self, _op: &MutexOp, ret: &MutexRet) -> bool {
        *ret == MutexRet::Refused
    }

    fn same_effect(&self, one: &MutexOp, other: &MutexOp) -> bool {
        one == other
    }

    fn part(&self, _op: &MutexOp) {}
}

//! The model of a register with compare-and-set.

use leasehold_testkit::history::{Model, Window};

/// A register with compare-and-set. Its value is `None` until the first write.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cas;

/// An operation on the register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CasOp {
    /// Reads the value.
    Read,
    /// Replaces the value.
    Write(i64),
    /// Writes the second value if the register contains the first.
    CompareAndSet(i64, i64),
}

/// What an operation returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CasRet {
    /// The value read.
    Value(Option<i64>),
    /// A write, or a compare-and-set that replaced the value.
    Done,
    /// A compare-and-set that found another value.
    Refused,
}

impl Model for Cas {
    type State = Option<i64>;
    type Op = CasOp;
    type Ret = CasRet;
    type Part = ();

    fn init(&self) -> Option<i64> {
        None
    }

    fn step(
        &self,
        state: &Option<i64>,
        op: &CasOp,
        ret: Option<&CasRet>,
        _window: Window,
        next: &mut Vec<Option<i64>>,
    ) {
        let (succeeds, next_state) = match *op {
            CasOp::Read => (true, *state),
            CasOp::Write(value) => (true, Some(value)),
            CasOp::CompareAndSet(old, new) if *state == Some(old) => (true, Some(new)),
            CasOp::CompareAndSet(..) => (false, *state),
        };

        let matches_ret = match ret {
            None => true,
            Some(CasRet::Value(value)) => matches!(op, CasOp::Read) && value == state,
            Some(CasRet::Done) => succeeds && !matches!(op, CasOp::Read),
            Some(CasRet::Refused) => !succeeds,
        };

        if matches_ret {
            next.push(next_state);
        }
    }

    fn is_pure(&self, op: &CasOp, ret: &CasRet) -> bool {
        matches!((op, ret), (CasOp::Read, _) | (_, CasRet::Refused))
    }

    fn same_effect(&self, one: &CasOp, other: &CasOp) -> bool {
        one == other
    }

    fn leads_to(&self, state: &Option<i64>, between: &[&CasOp], _op: &CasOp, ret: &CasRet) -> bool {
        let CasRet::Value(read) = ret else { return true };
        let writes_value = |op: &&CasOp| match op {
            CasOp::Write(value) | CasOp::CompareAndSet(_, value) => Some(*value) == *read,
            CasOp::Read => false,
        };
        state == read || between.iter().any(writes_value)
    }

    fn part(&self, _op: &CasOp) {}
}

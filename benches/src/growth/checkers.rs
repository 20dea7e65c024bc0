//! The workloads of the checkers. A unit is an operation of the history.

use leasehold_selftest::{
    differential::{Shape, busy_history},
    models::{Register, RegisterOp, RegisterRet},
};
use leasehold_testkit::history::{
    Limits, Options, Verdict, check,
    linear::{self, Moment, Recorded},
};

use super::meter::Meter;
use crate::Outcome;

/// Checks the history of a correct lock. At its limits, the checker may give no verdict.
fn lock_history(meter: Meter, operations: usize, clients: usize) -> Outcome<f64> {
    let shape = Shape { operations, clients, ttl_ns: 5_000, lost: 5, waits: false };
    let history = busy_history(shape, 7)?;
    meter.cost_offline(operations, || match check(&history, &Options::default()).verdict {
        Verdict::Violation(_) => Err("the history of a correct lock was rejected".into()),
        Verdict::Ok | Verdict::Unknown(_) => Ok(()),
    })
}

pub(super) fn long_history(meter: Meter) -> Outcome<f64> {
    lock_history(meter, meter.size, 6)
}

pub(super) fn many_clients(meter: Meter) -> Outcome<f64> {
    lock_history(meter, 1_000, meter.size)
}

/// Every third operation writes, and each overlaps the three before and after it.
pub(super) fn register(meter: Meter) -> Outcome<f64> {
    let operation = |number: usize| {
        let value = (number / 3 % 11).try_into()?;
        let (op, ret) = if number.is_multiple_of(3) {
            (RegisterOp::Write(value), RegisterRet::Written)
        } else {
            (RegisterOp::Read, RegisterRet::Value(value))
        };
        let [invoked, closed] = [2 * number, 2 * number + 7].map(Moment::event);
        Ok(Recorded { op, ret: Some(ret), invoked, closed: Some(closed) })
    };
    let history = (0..).map(operation).take(meter.size).collect::<Outcome<Vec<_>>>()?;

    meter.cost_offline(meter.size, || {
        match linear::check(&Register { initial: 0 }, &history, Limits::default()).verdict {
            linear::Verdict::Ok => Ok(()),
            _ => Err("the history of a correct register was not accepted".into()),
        }
    })
}

//! The in-process code paths whose instructions are counted.

use std::{hint::black_box, time::Duration};

use leasehold::{
    LeaseId, LockBackend as _, LockKey, Locker, Timestamp, Ttl, backend::AcquireRequest,
};
use leasehold_memory::{MemoryBackend, state::State};
use leasehold_selftest::{
    differential::{Shape, busy_history},
    models::{Kv, KvOp, KvRet, Register, RegisterOp, RegisterRet},
};
use leasehold_testkit::history::{
    Limits, Model as _, Options, Window, check,
    linear::{self, Moment, Recorded},
};

use crate::{Outcome, measure};

/// A code path. `run` takes a number of iterations, each of which has `operations` operations.
pub(super) struct Path {
    pub(super) name: &'static str,
    pub(super) iterations: u64,
    pub(super) operations: u64,
    pub(super) run: fn(u64) -> Outcome<()>,
}

const HISTORY_LEN: usize = 2_000;

pub(super) const PATHS: &[Path] = &[
    Path { name: "state: acquire and release", iterations: 20_000, operations: 1, run: state },
    Path { name: "memory: acquire and release", iterations: 20_000, operations: 1, run: memory },
    Path { name: "locker: acquire and release", iterations: 5_000, operations: 1, run: locker },
    Path {
        name: "lock checker: an operation",
        iterations: 5,
        operations: HISTORY_LEN as u64,
        run: lock_checker,
    },
    Path {
        name: "general checker: an operation",
        iterations: 5,
        operations: HISTORY_LEN as u64,
        run: general_checker,
    },
    Path { name: "model: a step", iterations: 50_000, operations: 1, run: model },
];

fn numbered_request(key: &LockKey, number: u64) -> Outcome<AcquireRequest> {
    // Spread over all bytes, as random ids are.
    let id = u128::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    let id = LeaseId::from_bytes(id.to_le_bytes());
    Ok(AcquireRequest::new(key.clone(), id, Ttl::new(Duration::from_secs(30))?))
}

fn state(iterations: u64) -> Outcome<()> {
    let (mut state, key) = (State::default(), LockKey::new("order:1")?);
    for iteration in 0..iterations {
        let now = Timestamp::from_nanos(iteration * 1_000);
        let request = numbered_request(&key, iteration)?;
        let (taken, _) = black_box(state.try_acquire(now, &request));
        taken.map_err(leasehold::Error::from)?;
        black_box(state.release(now, request.id()));
    }
    Ok(())
}

fn memory(iterations: u64) -> Outcome<()> {
    let (backend, _clock) = MemoryBackend::manual(1);
    let key = LockKey::new("order:1")?;
    measure::one_thread()?.block_on(async {
        for iteration in 0..iterations {
            let request = numbered_request(&key, iteration)?;
            black_box(backend.try_acquire(&request).await?);
            black_box(backend.release(&key, request.id()).await?);
        }
        Ok(())
    })
}

fn locker(iterations: u64) -> Outcome<()> {
    let locker = Locker::new(MemoryBackend::manual(1).0);
    measure::one_thread()?.block_on(async {
        for _ in 0..iterations {
            let guard = locker.try_acquire("order:1").await?.ok_or("held")?;
            black_box(guard.release().await?);
        }
        Ok(())
    })
}

fn lock_checker(iterations: u64) -> Outcome<()> {
    let shape =
        Shape { operations: HISTORY_LEN, clients: 10, ttl_ns: 3_000, lost: 0, waits: false };
    let history = busy_history(shape, 1)?;
    for _ in 0..iterations {
        black_box(check(&history, &Options::default()));
    }
    Ok(())
}

/// Each operation overlaps the four before it and the four after it; two of five are writes.
fn register_history() -> Vec<Recorded<RegisterOp, RegisterRet>> {
    let mut value = 0;
    let operation = |number: u16| {
        let (op, ret) = if number % 5 < 2 {
            value = (number % 7).into();
            (RegisterOp::Write(value), RegisterRet::Written)
        } else {
            (RegisterOp::Read, RegisterRet::Value(value))
        };
        let [invoked, closed] = [2 * number, 2 * number + 9].map(|at| Moment::event(at.into()));
        Recorded { op, ret: Some(ret), invoked, closed: Some(closed) }
    };
    (0..).map(operation).take(HISTORY_LEN).collect()
}

fn general_checker(iterations: u64) -> Outcome<()> {
    let history = register_history();
    for _ in 0..iterations {
        let checked = linear::check(&Register { initial: 0 }, &history, Limits::default());
        if !matches!(checked.verdict, linear::Verdict::Ok) {
            return Err("the history of a correct register was not accepted".into());
        }
    }
    Ok(())
}

fn model(iterations: u64) -> Outcome<()> {
    let model = Kv;
    let put = (KvOp::Put("a".into(), "b".into()), KvRet::Done);
    let (mut state, mut next) = (model.init(), Vec::new());
    for _ in 0..iterations {
        let window = Window { from_ns: 0, to_ns: 1 };
        model.step(black_box(&state), &put.0, Some(&put.1), window, &mut next);
        state = next.pop().ok_or("no next state")?;
    }
    black_box(state);
    Ok(())
}

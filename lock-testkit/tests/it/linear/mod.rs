//! Tests the general linearizability checker: its models, unknown outcomes, pure operations,
//! limits, and agreement with brute force.

mod brute;
mod commute;

use std::sync::Arc;

use leasehold_selftest::models::{
    Cas, CasOp, CasRet, Kv, KvOp, KvRet, Mutex, MutexOp, MutexRet, Permits, PermitsOp, PermitsRet,
    Register, RegisterOp, RegisterRet,
};
use leasehold_testkit::history::{
    LimitReached, Limits, Model, Window,
    linear::{Checked, Moment, Recorded, Verdict, check},
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use brute::brute_force;

use crate::searches::seeds;

/// An operation from event `from` to event `to`.
fn op<Op, Ret>(op: Op, ret: Ret, from: usize, to: usize) -> Recorded<Op, Ret> {
    Recorded { op, ret: Some(ret), invoked: Moment::event(from), closed: Some(Moment::event(to)) }
}

/// An operation that never returned.
fn unknown_op<Op, Ret>(op: Op, from: usize, settled: Option<usize>) -> Recorded<Op, Ret> {
    Recorded { op, ret: None, invoked: Moment::event(from), closed: settled.map(Moment::event) }
}

fn is_linearizable<M: Model>(model: &M, history: &[Recorded<M::Op, M::Ret>]) -> bool {
    match check(model, history, Limits::default()).verdict {
        Verdict::Ok => true,
        Verdict::Violation(_) => false,
        Verdict::Unknown(reached) => panic!("{reached}"),
    }
}

const READ: RegisterOp = RegisterOp::Read;

fn value(value: i64) -> RegisterRet {
    RegisterRet::Value(value)
}

#[test]
fn a_register_reads_what_was_written() {
    let write = |value| RegisterOp::Write(value);
    let done = RegisterRet::Written;
    let register = Register::default();

    let overlapping =
        [op(write(1), done, 0, 5), op(READ, value(1), 1, 2), op(READ, value(1), 3, 4)];
    assert!(is_linearizable(&register, &overlapping));

    let stale_read = [op(write(1), done, 0, 5), op(READ, value(1), 1, 2), op(READ, value(0), 3, 4)];
    assert!(!is_linearizable(&register, &stale_read));
}

#[test]
fn write_of_the_current_value_is_not_pure() {
    // The second write of 1 must follow the write of 2. Applying it early, where it changes
    // nothing, would lose the only valid order.
    let write = |value| RegisterOp::Write(value);
    let done = RegisterRet::Written;
    let history = [
        op(write(1), done, 0, 1),
        op(write(1), done, 2, 7),
        op(write(2), done, 3, 4),
        op(READ, value(1), 5, 6),
    ];

    assert!(is_linearizable(&Register::default(), &history));
}

#[test]
fn unknown_write_may_apply_late_or_never_until_settled() {
    let write = |value| RegisterOp::Write(value);
    let register = Register::default();

    let late = [unknown_op(write(3), 0, None), op(READ, value(0), 1, 2), op(READ, value(3), 3, 4)];
    assert!(is_linearizable(&register, &late));

    let never = [unknown_op(write(3), 0, None), op(READ, value(0), 1, 2), op(READ, value(0), 3, 4)];
    assert!(is_linearizable(&register, &never));

    let settled =
        [unknown_op(write(3), 0, Some(1)), op(READ, value(0), 2, 3), op(READ, value(3), 4, 5)];
    assert!(!is_linearizable(&register, &settled));

    let before = [unknown_op(write(3), 0, Some(2)), op(READ, value(3), 3, 4)];
    assert!(is_linearizable(&register, &before));
}

#[test]
fn cas_mutex_and_permits_models_reject_wrong_results() {
    let cas = CasOp::CompareAndSet(1, 2);
    let first = || op(CasOp::Write(1), CasRet::Done, 0, 1);
    assert!(is_linearizable(&Cas, &[first(), op(cas, CasRet::Done, 2, 3)]));
    assert!(!is_linearizable(&Cas, &[first(), op(cas, CasRet::Refused, 2, 3)]));

    let take = |client| MutexOp::TryLock(client);
    let taken = || op(take(1), MutexRet::Done, 0, 1);
    assert!(is_linearizable(&Mutex, &[taken(), op(take(2), MutexRet::Refused, 2, 3)]));
    assert!(!is_linearizable(&Mutex, &[taken(), op(take(2), MutexRet::Done, 2, 3)]));

    let permits = Permits { limit: 2 };
    let two = || op(PermitsOp::TryTake(2), PermitsRet::Done, 0, 1);
    assert!(is_linearizable(
        &permits,
        &[two(), op(PermitsOp::TryTake(1), PermitsRet::Refused, 2, 3)]
    ));
    assert!(!is_linearizable(
        &permits,
        &[two(), op(PermitsOp::TryTake(1), PermitsRet::Done, 2, 3)]
    ));
}

fn put(key: &str, text: &str) -> KvOp {
    KvOp::Put(key.into(), text.into())
}

fn get(key: &str) -> KvOp {
    KvOp::Get(key.into())
}

#[test]
fn violation_names_part_and_operation() {
    let read = |text: &str| KvRet::Value(Arc::from(text));
    let history = [
        op(put("a", "x"), KvRet::Done, 0, 1),
        op(put("b", "y"), KvRet::Done, 2, 3),
        op(get("b"), read("z"), 4, 5),
        op(get("a"), read("x"), 6, 7),
    ];

    let Verdict::Violation(refuted) = check(&Kv, &history, Limits::default()).verdict else {
        panic!("not refuted");
    };
    assert_eq!((refuted.part.as_str(), refuted.op), ("\"b\"", 2));
    assert_eq!(refuted.explained, [1]);
}

/// [`Kv`] without its lookahead, which would make these histories easy to check.
struct KvWithoutLookahead;

impl Model for KvWithoutLookahead {
    type State = Arc<str>;
    type Op = KvOp;
    type Ret = KvRet;
    type Part = Arc<str>;

    fn init(&self) -> Arc<str> {
        Kv.init()
    }

    fn step(
        &self,
        state: &Arc<str>,
        op: &KvOp,
        ret: Option<&KvRet>,
        window: Window,
        next: &mut Vec<Arc<str>>,
    ) {
        Kv.step(state, op, ret, window, next);
    }

    fn is_pure(&self, op: &KvOp, ret: &KvRet) -> bool {
        Kv.is_pure(op, ret)
    }

    fn part(&self, op: &KvOp) -> Arc<str> {
        Kv.part(op)
    }
}

/// Returns a history with two violations. The one on key `a`, in the first 19 operations, takes a
/// search of every order. The one on key `b` is obvious.
fn hard_and_easy() -> Vec<Recorded<KvOp, KvRet>> {
    let mut history: Vec<_> = (0..18)
        .map(|index| {
            let text: Arc<str> = index.to_string().into();
            op(KvOp::Append("a".into(), text), KvRet::Done, index, 100 + index)
        })
        .collect();
    history.push(op(get("a"), KvRet::Value("impossible".into()), 200, 201));

    history.extend((0..40).map(|index| {
        let at = 300 + 2 * index;
        op(put("b", "x"), KvRet::Done, at, at + 1)
    }));
    history.push(op(get("b"), KvRet::Value("y".into()), 500, 501));
    history
}

#[test]
fn hard_part_does_not_hide_violation_in_another() {
    let Checked { verdict, explored, .. } =
        check(&KvWithoutLookahead, &hard_and_easy(), Limits::default());
    assert!(matches!(verdict, Verdict::Violation(refuted) if refuted.part == "\"b\""));
    assert!(explored < 10_000, "{explored}");
}

#[test]
fn verdict_is_unknown_when_limit_is_reached() {
    let limits = Limits { explored: 5_000, ..Limits::default() };
    let hard = &hard_and_easy()[..19];

    let verdict = check(&KvWithoutLookahead, hard, limits).verdict;
    assert_eq!(verdict, Verdict::Unknown(LimitReached::Explored(5_000)));
}

#[test]
fn lookahead_rejects_unreachable_result_early() {
    let Checked { verdict, explored, .. } = check(&Kv, &hard_and_easy()[..19], Limits::default());
    assert!(matches!(verdict, Verdict::Violation(refuted) if refuted.op == 18));
    assert!(explored < 100, "{explored}");
}

/// Generates seven appends, puts and gets of short values with common prefixes. Some gets are
/// wrong.
fn random_kv_history(rng: &mut SmallRng) -> Vec<Recorded<KvOp, KvRet>> {
    let mut events: Vec<usize> = (0..14).collect();
    let mut history = Vec::new();
    let mut texts: Vec<String> = vec![String::new()];

    for _ in 0..7 {
        let mut take_event = || events.remove(rng.random_range(0..events.len().min(4)));
        let one = take_event();
        let other = take_event();
        let text = ["x", "y", "xy", "xx"][rng.random_range(0..4)];
        let last = texts[rng.random_range(0..texts.len())].clone();
        let (call, ret) = match rng.random_range(0..5) {
            0 => (put("a", text), KvRet::Done),
            1 | 2 => (KvOp::Append("a".into(), text.into()), KvRet::Done),
            _ => (get("a"), KvRet::Value(last.as_str().into())),
        };

        match call {
            KvOp::Put(..) => texts.push(text.to_owned()),
            KvOp::Append(..) => texts.push(last + text),
            KvOp::Get(_) => {}
        }

        let known = rng.random_bool(0.85);
        let from = one.min(other);
        let to = one.max(other);
        let recorded = if known { op(call, ret, from, to) } else { unknown_op(call, from, None) };
        history.push(recorded);
    }
    history
}

#[test]
fn lookahead_changes_no_verdict() {
    let mut linearizable = 0;
    let mut violations = 0;

    for seed in seeds(1_000) {
        let history = random_kv_history(&mut SmallRng::seed_from_u64(seed));
        let expected = brute_force(&Kv, &history, &mut Vec::new(), &Kv.init());
        assert_eq!(is_linearizable(&Kv, &history), expected, "seed {seed}: {history:?}");
        assert_eq!(
            is_linearizable(&KvWithoutLookahead, &history),
            expected,
            "seed {seed}: {history:?}"
        );
        *(if expected { &mut linearizable } else { &mut violations }) += 1;
    }

    assert!(linearizable > 80 && violations > 80, "{linearizable} {violations}");
}

/// Generates seven operations of three clients on a compare-and-set register. Some have unknown
/// outcomes.
fn random_cas_history(rng: &mut SmallRng) -> Vec<Recorded<CasOp, CasRet>> {
    let mut history: Vec<Recorded<CasOp, CasRet>> = Vec::new();
    let mut running: [Option<usize>; 3] = [None; 3];
    let mut event = 0;
    let mut state = None;
    let number = |rng: &mut SmallRng| rng.random_range(1..=2_i64);

    while history.len() < 7 || running.iter().any(Option::is_some) {
        let client = rng.random_range(0..3);
        event += 1;
        if let Some(index) = running[client].take() {
            let mut next = Vec::new();
            let window = Window { from_ns: 0, to_ns: u64::MAX };
            Cas.step(&state, &history[index].op, None, window, &mut next);
            let replaced = next[0] != state || matches!(history[index].op, CasOp::Write(_));
            let ret = match history[index].op {
                CasOp::Read if rng.random_bool(0.1) => CasRet::Value(Some(number(rng))),
                CasOp::Read => CasRet::Value(state),
                _ if replaced => CasRet::Done,
                _ => CasRet::Refused,
            };

            state = next[0];
            history[index].ret = (!rng.random_bool(0.2)).then_some(ret);
            let settles = history[index].ret.is_some() || rng.random_bool(0.5);
            history[index].closed = settles.then_some(Moment::event(event));
        } else if history.len() < 7 {
            let op = match rng.random_range(0..3) {
                0 => CasOp::Read,
                1 => CasOp::Write(number(rng)),
                _ => CasOp::CompareAndSet(number(rng), number(rng)),
            };
            running[client] = Some(history.len());
            history.push(unknown_op(op, event, None));
        }
    }
    history
}

#[test]
fn checker_agrees_with_brute_force_on_cas_histories() {
    let mut linearizable = 0;
    let mut violations = 0;

    for seed in seeds(1_000) {
        let history = random_cas_history(&mut SmallRng::seed_from_u64(seed));
        let expected = brute_force(&Cas, &history, &mut Vec::new(), &None);
        assert_eq!(is_linearizable(&Cas, &history), expected, "seed {seed}: {history:?}");
        if expected { linearizable += 1 } else { violations += 1 }
    }

    assert!(linearizable > 150 && violations > 150, "{linearizable} {violations}");
}

//! Tests that `Model::commute` prunes the search without changing a verdict.

use leasehold_selftest::models::{Kv, KvOp, KvRet, WholeKv};
use leasehold_testkit::history::{
    Limits, Model, Window,
    linear::{Moment, Recorded, Verdict, check},
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::brute::brute_force;
use super::{is_linearizable, op, unknown_op};
use crate::searches::seeds;

const ACCOUNTS: usize = 4;

/// Accounts between which single coins move. The first account starts with two coins.
struct Bank;

#[derive(Clone, Copy, Debug, PartialEq)]
enum BankOp {
    Read(usize),
    Move(usize, usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum BankRet {
    Coins(u8),
    Done,
    Refused,
}

impl BankOp {
    fn accounts(self) -> [usize; 2] {
        match self {
            Self::Read(account) => [account; 2],
            Self::Move(from, to) => [from, to],
        }
    }
}

impl Model for Bank {
    type State = [u8; ACCOUNTS];
    type Op = BankOp;
    type Ret = BankRet;
    type Part = ();

    fn init(&self) -> Self::State {
        [2, 0, 0, 0]
    }

    fn step(
        &self,
        state: &Self::State,
        op: &BankOp,
        ret: Option<&BankRet>,
        _window: Window,
        next: &mut Vec<Self::State>,
    ) {
        let mut after = *state;
        let expected = match *op {
            BankOp::Read(account) => BankRet::Coins(state[account]),
            BankOp::Move(from, to) if state[from] > 0 => {
                after[from] -= 1;
                after[to] += 1;
                BankRet::Done
            }
            BankOp::Move(..) => BankRet::Refused,
        };

        if ret.is_none_or(|ret| *ret == expected) {
            next.push(after);
        }
    }

    fn is_pure(&self, op: &BankOp, ret: &BankRet) -> bool {
        matches!(op, BankOp::Read(_)) || *ret == BankRet::Refused
    }

    fn same_effect(&self, one: &BankOp, other: &BankOp) -> bool {
        one == other
    }

    fn commute(&self, one: &BankOp, other: &BankOp) -> bool {
        one.accounts().iter().all(|account| !other.accounts().contains(account))
    }

    fn part(&self, _op: &BankOp) {}
}

/// Generates eight operations of four clients. Some results are lost, and some are wrong.
fn random_history(rng: &mut SmallRng) -> Vec<Recorded<BankOp, BankRet>> {
    const OPERATIONS: usize = 8;
    let mut history: Vec<Recorded<BankOp, BankRet>> = Vec::new();
    let mut running: [Option<usize>; 4] = [None; 4];
    let mut event = 0;
    let mut state = Bank.init();

    while history.len() < OPERATIONS || running.iter().any(Option::is_some) {
        let client = rng.random_range(0..running.len());
        event += 1;
        if let Some(index) = running[client].take() {
            let before = state;
            let results = [0, 1, 2, 3, 4].map(BankRet::Coins);
            let mut results = results.into_iter().chain([BankRet::Done, BankRet::Refused]);
            let possible = results.find(|ret| {
                let mut next = Vec::new();
                let window = Window { from_ns: 0, to_ns: u64::MAX };
                Bank.step(&before, &history[index].op, Some(ret), window, &mut next);
                state = next.first().copied().unwrap_or(state);
                !next.is_empty()
            });

            let wrong = if rng.random_bool(0.5) { BankRet::Done } else { BankRet::Coins(0) };
            let ret = if rng.random_bool(0.05) { Some(wrong) } else { possible };
            history[index].ret = ret.filter(|_| !rng.random_bool(0.2));
            let settles = history[index].ret.is_some() || rng.random_bool(0.5);
            history[index].closed = settles.then_some(Moment::event(event));
        } else if history.len() < OPERATIONS {
            let from = rng.random_range(0..ACCOUNTS);
            let op = match rng.random_range(0..3) {
                0 => BankOp::Read(from),
                _ => BankOp::Move(from, (from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS),
            };
            running[client] = Some(history.len());
            history.push(unknown_op(op, event, None));
        }
    }
    history
}

#[test]
fn checker_agrees_with_brute_force_on_commuting_operations() {
    let mut linearizable = 0;
    let mut violations = 0;

    for seed in seeds(1_000) {
        let history = random_history(&mut SmallRng::seed_from_u64(seed));
        let expected = brute_force(&Bank, &history, &mut Vec::new(), &Bank.init());
        assert_eq!(is_linearizable(&Bank, &history), expected, "seed {seed}: {history:?}");
        if expected { linearizable += 1 } else { violations += 1 }
    }

    assert!(linearizable > 150 && violations > 150, "{linearizable} {violations}");
}

/// The read commutes with the move from 0 to 1, but depends on it through the other move.
#[test]
fn pruning_keeps_transitive_dependencies() {
    let history = [
        op(BankOp::Read(2), BankRet::Coins(1), 0, 3),
        op(BankOp::Move(1, 2), BankRet::Done, 1, 4),
        op(BankOp::Move(0, 1), BankRet::Done, 2, 5),
    ];
    assert!(is_linearizable(&Bank, &history));
}

/// Returns concurrent appends to different keys, followed by a read of a value that was never
/// written.
fn independent_appends(keys: usize) -> Vec<Recorded<KvOp, KvRet>> {
    let append = |key: usize| {
        let name = key.to_string().into();
        op(KvOp::Append(name, "x".into()), KvRet::Done, key, 100 + key)
    };
    let mut history: Vec<_> = (0..keys).map(append).collect();
    history.push(op(KvOp::Get("0".into()), KvRet::Value("y".into()), 200, 201));
    history
}

#[test]
fn operations_that_commute_are_not_tried_in_every_order() {
    let history = independent_appends(20);

    let checked = check(&WholeKv, &history, Limits::default());
    assert!(matches!(checked.verdict, Verdict::Violation(_)));
    assert!(checked.explored < 50, "{}", checked.explored);

    let by_key = check(&Kv, &history, Limits::default()).verdict;
    assert!(matches!(by_key, Verdict::Violation(_)));
}

//! Cores of small and of long histories.

use super::*;
use crate::{searches::seeds, selftest::differential::random_history};

#[test]
fn no_relaxation_makes_a_sound_history_wrong() {
    let mut tried = 0;
    for seed in seeds(200) {
        let case = random_history(seed, 9);
        if !check(&case.history, &case.options).verdict.is_ok() {
            continue;
        }
        let left = Reduced::all(&case.history, case.options.slack);
        for unit in left.units() {
            tried += 1;
            let verdict =
                check(left.without(std::slice::from_ref(&unit)).history(), &case.options).verdict;
            assert!(verdict.is_ok(), "seed {seed}: {unit:?} {verdict:?}");
        }
    }
    assert!(tried > 500, "{tried}");
}

#[cfg(feature = "__slow_tests")]
mod long_histories {
    use super::*;
    use crate::{
        history::Outcome,
        selftest::differential::{Shape, busy_history},
    };

    /// A long history of a lock under load, in which `wrong` has replaced one answer.
    fn long_and_wrong(waits: bool, lost: u32, wrong: fn(&Outcome) -> Option<Outcome>) -> History {
        let shape = Shape { operations: 4_000, clients: 20, ttl_ns: 3_000, lost, waits };
        let mut done = false;
        busy_history(shape, 2).unwrap().map(|op| {
            if let Some((_, outcome)) = &mut op.returned
                && let Some(other) = wrong(outcome).filter(|_| !done && op.id.0 > 3_600)
            {
                (*outcome, done) = (other, true);
            }
        })
    }

    #[test]
    fn the_core_of_a_long_history_costs_less_than_its_check() {
        let lies: [fn(&Outcome) -> Option<Outcome>; 3] = [
            |is| (*is == Outcome::Extended).then_some(Outcome::Lost),
            |is| (*is == Outcome::Released).then_some(Outcome::NotHeld),
            |is| match is {
                Outcome::Granted { ttl_ns, .. } => {
                    Some(Outcome::Granted { token: 7, ttl_ns: *ttl_ns })
                }
                _ => None,
            },
        ];
        for (waits, lost) in [(false, 0), (false, 5), (true, 0), (true, 5)] {
            for lie in lies {
                let (history, options) = (long_and_wrong(waits, lost, lie), Options::default());
                let checked = check(&history, &options);
                let Verdict::Violation(impasse) = checked.verdict else {
                    panic!("{:?}", checked.verdict)
                };
                let mut shrink = Shrinker::new(&history, &options, &impasse);
                let units = shrink.trim_to_recent();
                shrink.relax_chunks(units);
                let explored = Shrinker::new(&history, &options, &impasse).budget - shrink.budget;
                assert!(explored < checked.explored, "{explored} of {}", checked.explored);
                let core = shrink.finish(&history);
                assert!(core.operations.len() <= 8, "{core:?}");
            }
        }
    }
}

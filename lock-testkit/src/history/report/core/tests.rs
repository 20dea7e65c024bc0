//! Tests the reduction of a violation to its core, in short and long histories.

use super::*;
use crate::{history::samples::random_history, searches::seeds};

#[test]
fn relaxation_keeps_a_history_linearizable() {
    let mut relaxations = 0;
    for seed in seeds(200) {
        let case = random_history(seed, 9);
        if !check(&case.history, &case.options).verdict.is_ok() {
            continue;
        }

        let reduced = Reduced::all(&case.history, case.options.slack);
        for unit in reduced.units() {
            relaxations += 1;
            let verdict =
                check(reduced.without(std::slice::from_ref(&unit)).history(), &case.options)
                    .verdict;
            assert!(verdict.is_ok(), "seed {seed}: {unit:?} {verdict:?}");
        }
    }

    assert!(relaxations > 500, "{relaxations}");
}

#[cfg(feature = "__slow_tests")]
mod long_histories {
    use super::*;
    use crate::{
        history::Outcome,
        history::samples::{Shape, busy_history},
    };

    /// Returns a long history of a busy lock, in which `corrupt` has replaced one late response.
    fn corrupted_history(
        waits: bool,
        lost: u32,
        corrupt: fn(&Outcome) -> Option<Outcome>,
    ) -> History {
        let shape = Shape { operations: 4_000, clients: 20, ttl_ns: 3_000, lost, waits };
        let mut is_corrupted = false;

        busy_history(shape, 2).map(|op| {
            if let Some((_, outcome)) = &mut op.returned
                && let Some(replacement) =
                    corrupt(outcome).filter(|_| !is_corrupted && op.id.0 > 3_600)
            {
                *outcome = replacement;
                is_corrupted = true;
            }
        })
    }

    #[test]
    fn finding_the_core_costs_less_than_the_check() {
        let corruptions: [fn(&Outcome) -> Option<Outcome>; 3] = [
            |outcome| (*outcome == Outcome::Extended).then_some(Outcome::Lost),
            |outcome| (*outcome == Outcome::Released).then_some(Outcome::NotHeld),
            |outcome| match outcome {
                Outcome::Granted { ttl_ns, .. } => {
                    Some(Outcome::Granted { token: 7, ttl_ns: *ttl_ns })
                }
                _ => None,
            },
        ];

        for (waits, lost) in [(false, 0), (false, 5), (true, 0), (true, 5)] {
            for corrupt in corruptions {
                let history = corrupted_history(waits, lost, corrupt);
                let options = Options::default();
                let checked = check(&history, &options);
                let Verdict::Violation(impasse) = checked.verdict else {
                    panic!("{:?}", checked.verdict)
                };

                let mut shrinker = Shrinker::new(&history, &options, &impasse);
                let units = shrinker.trim_to_recent();
                shrinker.relax_chunks(units);
                let explored = Shrinker::new(&history, &options, &impasse).budget - shrinker.budget;
                assert!(explored < checked.explored, "{explored} of {}", checked.explored);

                let core = shrinker.finish(&history);
                assert!(core.operations.len() <= 8, "{core:?}");
            }
        }
    }
}

//! Tests that the seed determines a simulated run.

use std::{
    env,
    hash::{DefaultHasher, Hash, Hasher as _},
    process::Command,
};

use leasehold_selftest::plans::generate_plan;
use leasehold_testkit::harness::{Harness, Kinds, Scenario, Sim, SimReplay, SimStore, Storm};
use proptest::strategy::Strategy as _;

use super::workloads::{POINTS, transcript, work};

fn sim(seed: u64) -> Sim {
    let plan = generate_plan(seed, Kinds::All, 3, 4, &POINTS);
    Sim::new(seed).clients(3).plan(plan).storm(Storm::MIXED)
}

#[test]
fn same_seed_gives_identical_run() {
    for seed in 0..50 {
        let one = sim(seed).run(work);
        let other = sim(seed).run(work);
        assert!(transcript(&one) == transcript(&other), "seed {seed}");
    }
}

#[test]
fn different_seeds_give_different_runs() {
    assert_ne!(transcript(&sim(1).run(work)), transcript(&sim(2).run(work)));
}

#[test]
fn replay_line_reproduces_the_run() {
    for seed in 0..50 {
        let run = sim(seed).run(work);
        let replay: SimReplay = run.replay.to_string().parse().unwrap();
        assert_eq!(replay, run.replay);

        let again = sim(seed + 1).again(replay).run(work);
        assert!(transcript(&again) == transcript(&run), "seed {seed}");
    }
}

const CHILD: &str = "LEASEHOLD_SIMULATION_DIGEST";

/// Runs `test` in a subprocess with these variables, and asserts that it gets the same `result`.
#[expect(clippy::print_stdout, reason = "the parent process reads the digest")]
fn assert_same_in_subprocess(test: &str, variables: &[(&str, &str)], result: &impl Hash) {
    let mut hasher = DefaultHasher::new();
    result.hash(&mut hasher);
    let expected = format!("digest={:016x}", hasher.finish());
    if env::var_os(CHILD).is_some() {
        println!("{expected}");
        return;
    }

    let mut child = Command::new(env::current_exe().unwrap());
    child.args([&format!("simulation::determinism::{test}"), "--exact", "--nocapture"]);
    let output = child.env(CHILD, "1").envs(variables.iter().copied()).output().unwrap();

    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(
        stdout.contains(&expected),
        "expected {expected}, but the subprocess with {variables:?} printed: {stdout}"
    );
}

#[test]
fn runs_are_identical_across_processes() {
    let transcripts: Vec<_> = (0..50).map(|seed| transcript(&sim(seed).run(work))).collect();
    assert_same_in_subprocess("runs_are_identical_across_processes", &[], &transcripts);
}

const PROPTEST_VARIABLES: [(&str, &str); 5] = [
    ("PROPTEST_CASES", "10000"),
    ("PROPTEST_CASES", "1"),
    ("PROPTEST_MAX_FLAT_MAP_REGENS", "1"),
    ("PROPTEST_MAX_LOCAL_REJECTS", "1"),
    ("PROPTEST_MAX_SHRINK_ITERS", "0"),
];

#[test]
fn shrinking_ignores_proptest_variables() {
    let amounts = (2_u32..100)
        .prop_flat_map(|limit| (0..limit).prop_filter("even", |amount| amount % 2 == 0));
    let start = |_, _: SimStore<()>| async {};
    let scenario = Scenario::new(|| (), start, amounts, |_, amount| async move { Some(amount) });
    let scenario = scenario.holds(|end| match end.outputs().all(|amount| *amount < 40) {
        true => Ok(()),
        false => Err("overdrawn".to_owned()),
    });

    let failure = Harness::new(scenario).hunt(0, 200).failure.expect("the bug is found");
    let result = (failure.case.to_string(), failure.tried);
    for variable in PROPTEST_VARIABLES {
        assert_same_in_subprocess("shrinking_ignores_proptest_variables", &[variable], &result);
    }
}

#[test]
fn replay_ignores_proptest_variables() {
    let line = sim(1).run(work).replay.to_string();
    let replayed = transcript(&sim(2).again(line.parse().unwrap()).run(work));

    let result = (line, replayed);
    for variable in PROPTEST_VARIABLES {
        assert_same_in_subprocess("replay_ignores_proptest_variables", &[variable], &result);
    }
}

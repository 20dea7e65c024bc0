//! Tests that the seed determines a simulated run.

use std::{
    env,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    process::Command,
};

use leasehold_testkit::sim::{Kinds, Sim, SimReplay, Storm, generate_plan};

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

/// Hashes the transcripts of 50 runs.
fn digest() -> u64 {
    let mut hasher = DefaultHasher::new();
    for seed in 0..50 {
        transcript(&sim(seed).run(work)).hash(&mut hasher);
    }
    hasher.finish()
}

const CHILD: &str = "LEASEHOLD_SIMULATION_DIGEST";

#[test]
fn runs_are_identical_across_processes() {
    if env::var_os(CHILD).is_some() {
        println!("digest={:016x}", digest());
        return;
    }

    let name = "simulation::determinism::runs_are_identical_across_processes";
    let mut child = Command::new(env::current_exe().unwrap());
    let output = child.args([name, "--exact", "--nocapture"]).env(CHILD, "1").output().unwrap();

    let stdout = String::from_utf8(output.stdout).unwrap();
    let expected = format!("digest={:016x}", digest());
    assert!(
        stdout.contains(&expected),
        "expected {expected}, but the subprocess printed: {stdout}"
    );
}

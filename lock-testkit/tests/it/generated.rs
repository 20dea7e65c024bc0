//! Tests generated programs: determinism, text format, shrinking, and absence of false positives.

use std::{
    env,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    ops::Range,
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use leasehold::{LockBackend, Runtime};
use leasehold_memory::{MemoryBackend, state::Retention};
use leasehold_selftest::{
    broken::{BrokenBackend, Bug, nth_program},
    programs::{Hunt, hunt},
};
use leasehold_testkit::{
    __internal::{Profile, generate, on_virtual_time},
    history::{Evidence, History},
    suite::{CheckedRun, Program},
};

use crate::searches::seeds;

/// Returns a backend that keeps tombstones for longer than any program runs.
fn memory(runtime: Runtime) -> MemoryBackend {
    let time = Duration::from_secs(24 * 60 * 60);
    MemoryBackend::with_retention(runtime, Retention { time, ..Retention::default() })
}

fn bytes(history: &History) -> Vec<u8> {
    let mut bytes = Vec::new();
    history.write_to(&mut bytes).unwrap();
    bytes
}

/// Hashes the histories of 400 programs.
fn digest() -> u64 {
    let mut hasher = DefaultHasher::new();
    for number in 0..400 {
        let (_, program) = nth_program(7, number);
        bytes(&on_virtual_time(&program, memory).history).hash(&mut hasher);
    }
    hasher.finish()
}

#[test]
fn same_seed_gives_identical_history() {
    for profile in [Profile::Grid, Profile::Latency] {
        for seed in 0..100 {
            let program = generate(profile, seed);
            assert_eq!(program, generate(profile, seed));

            let one = on_virtual_time(&program, memory);
            let other = on_virtual_time(&program, memory);
            assert_eq!(bytes(&one.history), bytes(&other.history), "{program}");
        }
    }

    assert_eq!(digest(), digest());
}

#[test]
fn histories_are_identical_across_processes() {
    const CHILD: &str = "LEASEHOLD_PRINT_DIGEST";
    if env::var_os(CHILD).is_some() {
        println!("digest={:016x}", digest());
        return;
    }

    let child = Command::new(env::current_exe().unwrap())
        .args(["--exact", "generated::histories_are_identical_across_processes", "--nocapture"])
        .env(CHILD, "1")
        .output()
        .unwrap();

    let stdout = String::from_utf8(child.stdout).unwrap();
    assert!(stdout.contains(&format!("digest={:016x}", digest())), "{stdout}");
}

#[test]
fn different_seeds_give_different_programs() {
    for profile in [Profile::Grid, Profile::Latency, Profile::Real] {
        assert_ne!(generate(profile, 1), generate(profile, 2));
    }
}

#[test]
fn program_round_trips_through_text_and_json() {
    for profile in [Profile::Grid, Profile::Latency, Profile::Real] {
        for seed in 0..500 {
            let program = generate(profile, seed);
            let text = program.to_string();
            assert_eq!(text.parse::<Program>().unwrap(), program, "{text}");
            assert!(!text.contains('\''), "must be safe in single shell quotes: {text}");

            let json = serde_json::to_string(&program).unwrap();
            assert_eq!(serde_json::from_str::<Program>(&json).unwrap(), program);
        }
    }
}

/// Hunts for `bug` with the grid profile, and returns the shrunk program.
fn shrunk_program(bug: Bug) -> Program {
    let seeds = Hunt { profile: Profile::Grid, first: 0, programs: 2_000 };
    let run = |program: &Program| {
        on_virtual_time(program, |runtime| BrokenBackend::with_bug(bug, runtime))
    };
    hunt(&seeds, run).failure.expect("the bug is found").program
}

#[test]
fn failure_prints_its_program_but_no_cargo_command() {
    let seeds = Hunt { profile: Profile::Grid, first: 0, programs: 2_000 };
    let start = |runtime| BrokenBackend::with_bug(Bug::NeverExpires, runtime);
    let failure = hunt(&seeds, |program| on_virtual_time(program, start)).failure.unwrap();

    let report = failure.to_string();
    assert!(report.contains(&format!("program: {}", failure.program)), "{report}");
    assert!(!report.contains("cargo run"), "{report}");
}

#[test]
fn unreproducible_failure_is_still_reported() {
    let seeds = Hunt { profile: Profile::Grid, first: 0, programs: 2_000 };
    let start = |runtime| BrokenBackend::with_bug(Bug::NeverExpires, runtime);
    let mut failed = false;
    let fail_once = |program: &Program| {
        let run = on_virtual_time(program, start);
        let first = run.finding.is_some() && !std::mem::replace(&mut failed, true);
        if first { run } else { CheckedRun { finding: None, ..run } }
    };

    let failure = hunt(&seeds, fail_once).failure.expect("one run failed");
    assert!(!failure.repeats && failure.program == failure.first);
    assert!(!failure.history.is_empty() && failure.to_string().contains("did not fail again"));
}

#[test]
fn failing_program_shrinks_to_minimal_steps() {
    let cases = [
        (Bug::LiveAtItsEnd, 1),
        (Bug::NeverExpires, 1),
        (Bug::LeaseEndsEarly, 1),
        (Bug::ReleaseClaimsSuccess, 1),
        (Bug::ReleaseWithoutIdCheck, 2),
        (Bug::ExtendRevivesExpired, 2),
        (Bug::RepeatGetsNewToken, 2),
        (Bug::TokenStartsAnew, 1),
        (Bug::WriterBesideReaders, 2),
    ];

    for (bug, steps) in cases {
        let program = shrunk_program(bug);
        assert!(program.steps().count() <= steps, "{}: {program}", bug.name());
    }
}

#[test]
fn shrunk_program_reproduces_failure_from_text() {
    let program: Program = shrunk_program(Bug::ExtendRevivesExpired).to_string().parse().unwrap();
    let start = |runtime| BrokenBackend::with_bug(Bug::ExtendRevivesExpired, runtime);

    assert!(on_virtual_time(&program, start).finding.is_some());
    assert!(on_virtual_time(&program, BrokenBackend::correct).finding.is_none());
}

#[test]
fn regression_programs_pass() {
    let text = include_str!("../../regressions/programs.txt");
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));

    for line in lines {
        let program: Program = line.parse().unwrap();
        assert_eq!(program.to_string(), line, "the text must be canonical");
        assert_eq!(on_virtual_time(&program, memory).finding, None, "memory: {line}");
        assert_eq!(on_virtual_time(&program, BrokenBackend::correct).finding, None, "{line}");
    }
}

/// Runs the programs of `seeds` on all cores. Asserts that none has a finding, and that they cover
/// unknown outcomes and overlapping calls.
pub(crate) fn assert_programs_pass<B: LockBackend>(seeds: Range<u64>, start: fn(Runtime) -> B) {
    let next = AtomicU64::new(seeds.start);
    let total = Mutex::new(Evidence::default());
    let work = || {
        let mut evidence = Evidence::default();
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= seeds.end {
                break;
            }

            let (profile, program) = nth_program(0, number);
            let run = on_virtual_time(&program, start);
            if let Some(finding) = run.finding {
                panic!("{profile}:{number}: {finding}\n{program}");
            }
            evidence += Evidence::of(&run.history);
        }
        *total.lock().unwrap() += evidence;
    };

    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });

    let evidence = total.into_inner().unwrap();
    assert!(!evidence.is_vacuous(), "{evidence}");
    assert!(evidence.unknown > 0 && evidence.overlap > 2, "{evidence}");
}

#[test]
fn memory_backend_passes_generated_programs() {
    assert_programs_pass(seeds(1_000), memory);
}

#[test]
fn reference_backend_passes_generated_programs() {
    assert_programs_pass(seeds(300), BrokenBackend::correct);
}

#[test]
fn run_without_evidence_is_vacuous() {
    let program: Program = "look a; release 1".parse().unwrap();

    let run = on_virtual_time(&program, memory);
    assert!(run.finding.is_none());
    assert!(Evidence::of(&run.history).is_vacuous());
}

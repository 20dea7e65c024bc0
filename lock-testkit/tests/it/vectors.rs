//! The outcome vectors: the memory backend keeps to each, and a wrong answer is seen.

use std::collections::BTreeSet;

use leasehold::{LockBackend, Runtime, VirtualClock};
use leasehold_memory::MemoryBackend;
use leasehold_testkit::{
    check::lock::{Options, Verdict, check},
    record::Recorder,
    selftest::broken::{BrokenBackend, Bug},
    suite::{Fixture, Running, Suite},
    vectors::{BackendMachine, Vector, VectorError, run},
};

use crate::third_party::MapBackend;

/// Every mismatch, and how many vectors were for this backend.
async fn run_all<B: LockBackend>(make: impl Fn() -> (B, VirtualClock)) -> (Vec<String>, usize) {
    let (mut mismatches, mut ran) = (Vec::new(), 0);
    for vector in Vector::specification() {
        let (backend, clock) = make();
        match run(vector, &mut BackendMachine::new(backend, clock)).await {
            Ok(was_for_it) => ran += usize::from(was_for_it),
            Err(mismatch) => mismatches.push(mismatch.to_string()),
        }
    }
    (mismatches, ran)
}

fn broken(runtime: Runtime, bug: Option<Bug>) -> BrokenBackend {
    match bug {
        Some(bug) => BrokenBackend::with_bug(bug, runtime),
        None => BrokenBackend::correct(runtime),
    }
}

fn manual(bug: Option<Bug>) -> (BrokenBackend, VirtualClock) {
    let (runtime, clock) = Runtime::manual(7);
    (broken(runtime, bug), clock)
}

#[tokio::test]
async fn the_memory_backend_keeps_to_every_vector() {
    let (mismatches, ran) = run_all(|| MemoryBackend::manual(7)).await;
    assert_eq!(mismatches, [""; 0]);
    assert_eq!(ran, Vector::specification().len());
}

#[tokio::test]
async fn a_backend_that_can_less_keeps_to_those_that_are_for_it() {
    let (mismatches, ran) = run_all(|| {
        let (runtime, clock) = Runtime::manual(7);
        (MapBackend::new(runtime), clock)
    })
    .await;
    assert_eq!(mismatches, [""; 0]);
    assert!(ran > 30, "only {ran} vectors ran");
}

#[tokio::test]
async fn a_wrong_answer_is_seen_with_its_step() {
    for (bug, says) in [
        (Bug::LiveAtItsEnd, "exclusive: at its end a lease is dead: step 2: "),
        (Bug::ReleaseWithoutIdCheck, "release: a foreign id releases nothing: step 2: "),
        (Bug::ExtendShortens, "extend: extending never shortens: step 2: k: "),
        (
            Bug::ExtendRevivesExpired,
            "extend: at its end a lease is lost, though nobody took the key: step 2: ",
        ),
        (Bug::TokenStartsAnew, "tokens: tokens grow over release: step 3: "),
        (
            Bug::RepeatGetsNewToken,
            "idempotent: a repeated acquire gets the same token and a fresh end: step 2: ",
        ),
        (
            Bug::TombstoneMissing,
            "tombstones: a late duplicate of a released acquire grants nobody: step 3: ",
        ),
    ] {
        let (mismatches, _) = run_all(|| manual(Some(bug))).await;
        assert!(mismatches.iter().any(|text| text.starts_with(says)), "{bug:?}: {mismatches:?}");
    }
}

/// In real time, which jumps to the next timer.
struct InRealTime(Option<Bug>);

impl Fixture for InRealTime {
    type Backend = BrokenBackend;

    async fn start(&self) -> Running<BrokenBackend> {
        tokio::time::pause();
        Running::on_real_time(broken(Runtime::tokio(), self.0))
    }
}

#[test]
fn a_wrong_answer_is_seen_in_real_time_too() {
    let cases: BTreeSet<_> = Vector::specification().iter().flat_map(Vector::cases).collect();
    let failed = |bug| {
        let report = Suite::run_those(&InRealTime(bug), |name| cases.contains(name));
        assert!(report.passed.len() + report.failed.len() > 30, "{report}");
        report.failed
    };
    assert_eq!(failed(None), []);
    for (bug, case, says) in [
        (Bug::NeverExpires, "g1_a_lease_is_dead_at_its_end", "expected Granted(2), got Held"),
        (Bug::ExtendWithoutEffect, "g3_extend_moves_the_end", "expected an end at"),
        (Bug::ExtendShortens, "g3_extend_never_shortens", "expected an end at"),
        (Bug::RepeatShortens, "g8_a_repeated_acquire_never_shortens", "expected an end at"),
        (Bug::RepeatDoesNotRefresh, "g8_a_repeated_acquire_refreshes_the_end", "an end at"),
        (Bug::ReleaseWithoutIdCheck, "g4_a_foreign_id_can_not_release", "got Released"),
        (Bug::ExtendRevivesExpired, "g3_extend_never_brings_a_lease_back", "got Extended"),
    ] {
        let failed = failed(Some(bug));
        let seen = failed.iter().any(|(name, text)| *name == case && text.contains(says));
        assert!(seen, "{bug:?}: {failed:?}");
    }
}

/// What happens in each vector, as a history that the model judges by itself.
async fn judge_all<B: LockBackend>(make: impl Fn() -> (B, VirtualClock)) -> Vec<String> {
    let mut refused = Vec::new();
    for vector in Vector::specification() {
        let (backend, clock) = make();
        let recorder = Recorder::in_process(backend);
        let _kept_to = run(vector, &mut BackendMachine::new(recorder.clone(), clock)).await;
        if check(&recorder.history(), &Options::default()).verdict != Verdict::Ok {
            refused.push(format!("{}: {}", vector.topic(), vector.name()));
        }
    }
    refused
}

#[tokio::test]
async fn the_model_allows_what_the_vectors_say() {
    assert_eq!(judge_all(|| MemoryBackend::manual(7)).await, [""; 0]);
}

#[tokio::test]
async fn the_model_refuses_what_the_vectors_refuse() {
    for bug in [Bug::LiveAtItsEnd, Bug::ReleaseWithoutIdCheck, Bug::TokenStartsAnew] {
        assert_ne!(judge_all(|| manual(Some(bug))).await, [""; 0], "{bug:?}");
    }
}

#[test]
fn every_topic_of_the_specification_is_there() {
    let vectors = Vector::specification();
    let topics: BTreeSet<_> = vectors.iter().map(Vector::topic).collect();
    let all = [
        "downgrade",
        "exclusive",
        "extend",
        "idempotent",
        "min_hold",
        "permits",
        "queue",
        "release",
        "revoke",
        "several_keys",
        "shared",
        "tokens",
        "tombstones",
    ];
    assert_eq!(topics, all.into());
    let names: BTreeSet<_> = vectors.iter().map(|vector| (vector.topic(), vector.name())).collect();
    assert_eq!(names.len(), vectors.len(), "two vectors have one name");
    assert!(vectors.iter().map(Vector::steps).sum::<usize>() > 300);
}

#[test]
fn a_file_that_strays_from_the_format_is_refused_with_its_place() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("x.json");
    let read = |text: &str| {
        std::fs::write(&path, text).unwrap();
        Vector::read(&path).unwrap_err()
    };
    let with = |version: u32, step: &str| {
        let vectors = format!(r#"[{{"name": "v", "steps": [{step}]}}]"#);
        format!(r#"{{"version": {version}, "topic": "t", "vectors": {vectors}}}"#)
    };
    let step = r#"{"at": 0, "do": {"release": {"id": "a"}}, "expect": "not_held"}"#;
    assert!(matches!(read(&with(2, step)), VectorError::Version { found: 2, .. }));
    let odd = step.replace(r#""id""#, r#""name": "b", "id""#);
    assert!(
        matches!(read(&with(1, &odd)), VectorError::Format { source, .. } if source.line() == 1)
    );
    let bad = r#"{"at": 0, "do": {"try_acquire": {"id": "a", "ttl": 0}}, "expect": "queued"}"#;
    assert!(matches!(read(&with(1, bad)), VectorError::Value { .. }));
    assert!(Vector::read(folder.path().join("none.json")).is_err());
    std::fs::write(&path, with(1, step)).unwrap();
    assert_eq!(Vector::read(&path).unwrap()[0].steps(), 1);
}

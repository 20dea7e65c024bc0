//! Tests that correct backends match the specification's vectors, and that mismatches are reported.

use std::collections::BTreeSet;

use leasehold::{LockBackend, Runtime, VirtualClock};
use leasehold_memory::MemoryBackend;
use leasehold_selftest::broken::{BrokenBackend, Bug};
use leasehold_testkit::{
    history::{Options, Recorder, Verdict, check},
    suite::{Fixture, Running, Suite},
    vectors::{BackendMachine, Vector, VectorError, run},
};

use crate::third_party::MapBackend;

/// Returns the mismatches, and the number of vectors that applied to the backend and passed.
async fn run_all<B: LockBackend>(make: impl Fn() -> (B, VirtualClock)) -> (Vec<String>, usize) {
    let mut mismatches = Vec::new();
    let mut ran = 0;
    for vector in Vector::specification() {
        let (backend, clock) = make();
        match run(vector, &mut BackendMachine::new(backend, clock)).await {
            Ok(applied) => ran += usize::from(applied),
            Err(mismatch) => mismatches.push(mismatch.to_string()),
        }
    }
    (mismatches, ran)
}

fn backend_with(runtime: Runtime, bug: Option<Bug>) -> BrokenBackend {
    match bug {
        Some(bug) => BrokenBackend::with_bug(bug, runtime),
        None => BrokenBackend::correct(runtime),
    }
}

fn manual_backend(bug: Option<Bug>) -> (BrokenBackend, VirtualClock) {
    let (runtime, clock) = Runtime::manual(7);
    (backend_with(runtime, bug), clock)
}

#[tokio::test]
async fn memory_backend_matches_every_vector() {
    let (mismatches, ran) = run_all(|| MemoryBackend::manual(7)).await;
    assert_eq!(mismatches, [""; 0]);
    assert_eq!(ran, Vector::specification().len());
}

#[tokio::test]
async fn minimal_backend_matches_applicable_vectors() {
    let (mismatches, ran) = run_all(|| {
        let (runtime, clock) = Runtime::manual(7);
        (MapBackend::new(runtime), clock)
    })
    .await;

    assert_eq!(mismatches, [""; 0]);
    assert!(ran > 30, "only {ran} vectors ran");
}

#[tokio::test]
async fn mismatch_names_vector_and_step() {
    for (bug, expected) in [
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
        let (mismatches, _) = run_all(|| manual_backend(Some(bug))).await;
        assert!(
            mismatches.iter().any(|text| text.starts_with(expected)),
            "{bug:?}: {mismatches:?}"
        );
    }
}

/// Runs on tokio's paused clock, which the suite treats as real time.
struct InRealTime(Option<Bug>);

impl Fixture for InRealTime {
    type Backend = BrokenBackend;

    async fn start(&self) -> Running<BrokenBackend> {
        tokio::time::pause();
        Running::on_real_time(backend_with(Runtime::tokio(), self.0))
    }
}

#[test]
fn mismatch_is_also_found_in_real_time() {
    let cases: BTreeSet<_> = Vector::specification().iter().flat_map(Vector::cases).collect();
    let failed = |bug| {
        let report = Suite::run_those(&InRealTime(bug), |name| cases.contains(name));
        assert!(report.passed.len() + report.failed.len() > 30, "{report}");
        report.failed
    };
    assert_eq!(failed(None), []);

    for (bug, case, expected) in [
        (Bug::NeverExpires, "g1_a_lease_is_dead_at_its_end", "expected Granted(2), got Held"),
        (Bug::ExtendWithoutEffect, "g3_extend_moves_the_end", "expected an end at"),
        (Bug::ExtendShortens, "g3_extend_never_shortens", "expected an end at"),
        (Bug::RepeatShortens, "g8_a_repeated_acquire_never_shortens", "expected an end at"),
        (Bug::RepeatDoesNotRefresh, "g8_a_repeated_acquire_refreshes_the_end", "an end at"),
        (Bug::ReleaseWithoutIdCheck, "g4_a_foreign_id_can_not_release", "got Released"),
        (Bug::ExtendRevivesExpired, "g3_extend_never_brings_a_lease_back", "got Extended"),
    ] {
        let failed = failed(Some(bug));
        let seen = failed.iter().any(|(name, text)| *name == case && text.contains(expected));
        assert!(seen, "{bug:?}: {failed:?}");
    }
}

/// Records a history for each vector, and returns the vectors whose history the model rejects.
async fn rejected_by_model<B: LockBackend>(make: impl Fn() -> (B, VirtualClock)) -> Vec<String> {
    let mut rejected = Vec::new();
    for vector in Vector::specification() {
        let (backend, clock) = make();
        let recorder = Recorder::in_process(backend);

        let _result = run(vector, &mut BackendMachine::new(recorder.clone(), clock)).await;
        if check(&recorder.history(), &Options::default()).verdict != Verdict::Ok {
            rejected.push(format!("{}: {}", vector.topic(), vector.name()));
        }
    }
    rejected
}

#[tokio::test]
async fn model_accepts_vector_histories_of_correct_backend() {
    assert_eq!(rejected_by_model(|| MemoryBackend::manual(7)).await, [""; 0]);
}

#[tokio::test]
async fn model_rejects_vector_histories_of_broken_backends() {
    for bug in [Bug::LiveAtItsEnd, Bug::ReleaseWithoutIdCheck, Bug::TokenStartsAnew] {
        assert_ne!(rejected_by_model(|| manual_backend(Some(bug))).await, [""; 0], "{bug:?}");
    }
}

#[test]
fn specification_has_every_topic_and_unique_names() {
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
fn read_rejects_malformed_files() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("x.json");
    let read_error = |text: &str| {
        std::fs::write(&path, text).unwrap();
        Vector::read(&path).unwrap_err()
    };
    let file_with = |version: u32, step: &str| {
        let vectors = format!(r#"[{{"name": "v", "steps": [{step}]}}]"#);
        format!(r#"{{"version": {version}, "topic": "t", "vectors": {vectors}}}"#)
    };

    let step = r#"{"at": 0, "do": {"release": {"id": "a"}}, "expect": "not_held"}"#;
    assert!(matches!(read_error(&file_with(2, step)), VectorError::Version { found: 2, .. }));

    let unknown_field = step.replace(r#""id""#, r#""name": "b", "id""#);
    assert!(
        matches!(read_error(&file_with(1, &unknown_field)), VectorError::Format { source, .. } if source.line() == 1)
    );

    let zero_ttl = r#"{"at": 0, "do": {"try_acquire": {"id": "a", "ttl": 0}}, "expect": "queued"}"#;
    assert!(matches!(read_error(&file_with(1, zero_ttl)), VectorError::Value { .. }));
    assert!(Vector::read(folder.path().join("none.json")).is_err());

    std::fs::write(&path, file_with(1, step)).unwrap();
    assert_eq!(Vector::read(&path).unwrap()[0].steps(), 1);
}

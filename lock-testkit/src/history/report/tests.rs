//! Tests the text reports of small violations.

use super::*;
use crate::{
    history::samples::random_history,
    history::{
        Call, ContentionReason, HistoryBuilder, LeaseRequest, OpId, Outcome, checker::lock::check,
    },
    searches::seeds,
};

/// Returns a history in which c1 is granted the key at 250 ns, although c2 holds it until 300 ns.
fn double_grant_history() -> History {
    let mut builder = HistoryBuilder::new();
    let mut record = |at, client: &str, call, outcome| {
        let op = builder.invoke(at, client, call).unwrap();
        builder.returned(at + 1, op, outcome).unwrap();
    };
    let acquire = |lease: &str| Call::TryAcquire(LeaseRequest::exclusive(lease, "orders/42", 100));
    let granted = |token| Outcome::Granted { token, ttl_ns: 100 };
    let held = || Outcome::Held { reason: ContentionReason::Lease };

    record(0, "c1", acquire("c1.1"), granted(1));
    record(10, "c2", acquire("c2.1"), held());
    record(200, "c2", acquire("c2.2"), granted(2));
    record(210, "c3", acquire("c3.1"), held());
    record(250, "c1", acquire("c1.2"), granted(3));
    record(300, "c3", acquire("c3.2"), held());
    builder.finish()
}

fn report(history: &History) -> Report {
    let options = Options::default();
    let replay = Replay { seed: Some("7".to_owned()), command: Some("run --seed 7".to_owned()) };
    Report::new(history, &options, &check(history, &options), replay)
}

#[test]
fn the_core_of_a_double_grant_is_two_operations() {
    let report = report(&double_grant_history());

    let core = report.core.as_ref().map(|core| core.operations.clone());
    assert_eq!(core, Some(vec![OpId(2), OpId(4)]));

    let text = report.to_string();
    let expected = "G1 mutual exclusion: c2.2 (token 2) and c1.2 (token 3) certainly held \"orders/42\" together in [251 ns, 300 ns)";
    assert!(text.contains(expected), "{text}");
    assert!(text.contains("violated guarantee G1 (exclusion): an exclusive lease"), "{text}");
    assert!(text.starts_with("violation ops=6 keys=1\n"), "{text}");
    assert!(text.contains("again: run --seed 7"), "{text}");
    assert!(
        text.contains(
            "c2.2 (token 2) holds \"orders/42\" until 300..301 ns: the key is held by c2.2"
        ),
        "{text}"
    );
}

/// Returns a call that locks the key `k` with a TTL of 100 ns.
fn try_acquire(lease: &str) -> Call {
    Call::TryAcquire(LeaseRequest::exclusive(lease, "k", 100))
}

fn release(lease: &str) -> Call {
    Call::Release { lease: lease.into(), key: "k".into() }
}

const GRANTED: Outcome = Outcome::Granted { token: 1, ttl_ns: 100 };
const HELD: Outcome = Outcome::Held { reason: ContentionReason::Lease };

/// Reports on calls that each return in the instant in which they are made.
fn report_on(calls: impl IntoIterator<Item = (u64, Call, Outcome)>) -> Report {
    let mut builder = HistoryBuilder::new();
    for (at, call, outcome) in calls {
        let op = builder.invoke(at, "c1", call).unwrap();
        builder.returned(at, op, outcome).unwrap();
    }
    report(&builder.finish())
}

#[track_caller]
fn assert_contains(report: &Report, expected: &str) {
    assert!(report.to_string().contains(expected), "{expected:?} is missing from\n{report}");
}

#[test]
fn false_contention_reports_when_the_key_became_free() {
    let late = report_on([(0, try_acquire("a"), GRANTED), (105, try_acquire("b"), HELD)]);
    assert_contains(&late, "its last possible holder was gone by 100 ns");

    let early = report_on([(0, try_acquire("b"), HELD), (5, try_acquire("a"), GRANTED)]);
    assert_contains(&early, "nobody had acquired it yet");
}

#[test]
fn a_rejected_acquire_is_not_reported_as_missing() {
    let rejected = report_on([
        (0, try_acquire("a"), GRANTED),
        (1, try_acquire("b"), HELD),
        (2, release("b"), Outcome::Released),
    ]);
    assert_contains(&rejected, "G8 invented outcome");

    let missing = report_on([(2, release("b"), Outcome::Released)]);
    assert_contains(&missing, "G4 release of b");
}

#[test]
fn the_possible_states_include_holders_outside_the_core() {
    let report = report_on([(0, try_acquire("a"), GRANTED), (2, release("b"), Outcome::Released)]);

    assert_contains(&report, "a (token 1) holds \"k\" until 100 ns");
    assert_eq!(report.core.unwrap().operations, [OpId(1)]);
}

#[test]
fn a_slow_call_that_a_later_grant_explains_is_not_blamed() {
    let mut builder = HistoryBuilder::new();
    let slow = builder.invoke(0, "c1", try_acquire("a")).unwrap();
    let invalid_release = builder.invoke(1, "c2", release("b")).unwrap();
    builder.returned(2, invalid_release, Outcome::Released).unwrap();
    let grant = builder.invoke(3, "c3", try_acquire("c")).unwrap();
    builder.returned(4, grant, GRANTED).unwrap();
    builder.returned(5, slow, HELD).unwrap();

    assert_eq!(report(&builder.finish()).core.unwrap().operations, [invalid_release]);
}

#[test]
fn a_timeout_that_a_quarantine_explains_is_not_blamed() {
    let wait = Call::Acquire { request: LeaseRequest::exclusive("a", "k", 100), deadline_ns: 5 };
    let mut builder = HistoryBuilder::new();
    let calls = [
        (0, wait, Outcome::TimedOut),
        (10, release("b"), Outcome::Released),
        (20, try_acquire("c"), Outcome::Held { reason: ContentionReason::Quarantine }),
    ];
    for (at, call, outcome) in calls {
        let op = builder.invoke(at, "c1", call).unwrap();
        builder.returned(at + 5, op, outcome).unwrap();
    }

    assert_eq!(report(&builder.finish()).core.unwrap().operations, [OpId(1)]);
}

#[test]
fn violation_without_an_invariant_reports_its_cause() {
    let queued = Outcome::Held { reason: ContentionReason::Queue };
    let regranted = Outcome::Granted { token: 2, ttl_ns: 100 };
    let cases = [
        ("b", queued, "but no other request is waiting"),
        ("a", HELD, "but a already holds the key, so its retry must be granted"),
        ("a", regranted, "but a already holds the key under a different grant"),
    ];

    for (lease, outcome, expected) in cases {
        let report = report_on([(0, try_acquire("a"), GRANTED), (1, try_acquire(lease), outcome)]);
        assert_contains(&report, expected);
    }
}

#[test]
fn a_report_states_only_what_is_true_of_the_whole_history() {
    let mut named_guarantees = 0;
    for seed in seeds(1_000) {
        let case = random_history(seed, 14);
        let checked = check(&case.history, &case.options);
        let Verdict::Violation(impasse) = &checked.verdict else {
            continue;
        };

        let report = Report::new(&case.history, &case.options, &checked, Replay::default());
        let core = report.core.unwrap();
        assert_eq!(report.impasse.as_ref(), Some(&**impasse), "seed {seed}");

        let sentence = report.sentence.unwrap();
        let true_of_core: Vec<String> = broken(&case.history, &case.options, Bounds::default())
            .iter()
            .filter(|found| found.operations.iter().any(|op| core.operations.contains(op)))
            .map(|found| format!("{:?} {}", found.guarantee, found.sentence))
            .collect();
        if sentence.starts_with('G') || !true_of_core.is_empty() {
            named_guarantees += 1;
            assert!(true_of_core.contains(&sentence), "seed {seed}: {sentence}");
        }
    }

    assert!(named_guarantees > 50, "{named_guarantees}");
}

#[test]
fn run_without_contention_or_expiry_is_vacuous() {
    let mut builder = HistoryBuilder::new();
    let call = Call::TryAcquire(LeaseRequest::exclusive("c1.1", "k", 100));
    let op = builder.invoke(0, "c1", call).unwrap();
    builder.returned(0, op, Outcome::Granted { token: 1, ttl_ns: 100 }).unwrap();

    let report = report(&builder.finish());
    assert_eq!(report.evidence.gaps().len(), 2);
    assert!(report.to_string().contains("VACUOUS: nobody was ever refused"));

    assert!(!Evidence::of(&double_grant_history()).is_vacuous());
}

#[test]
fn core_is_small_and_a_violation_by_itself() {
    let mut sizes = Vec::new();
    for seed in seeds(400) {
        let case = random_history(seed, 9);
        let checked = check(&case.history, &case.options);
        let Verdict::Violation(impasse) = &checked.verdict else {
            continue;
        };

        let core = core(&case.history, &case.options, impasse);
        assert!(check(&core.history, &case.options).verdict.is_violation(), "seed {seed}");
        sizes.push(core.operations.len());

        let report = Report::new(&case.history, &case.options, &checked, Replay::default());
        assert!(report.to_string().contains("more not shown"), "seed {seed}");
    }

    sizes.sort_unstable();
    assert!(sizes.len() > 50 && sizes[sizes.len() / 2] <= 3, "{}", sizes[sizes.len() / 2]);
}

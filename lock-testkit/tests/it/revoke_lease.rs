//! Tests the checkers on histories with `revoke_lease`.

use leasehold_selftest::differential::{Case, compare};
use leasehold_testkit::history::{
    Call, History, HistoryBuilder, LeaseRequest, Mode, Options, Outcome, Replay, Report, check,
};

const TTL: u64 = 100;

type Row = (Call, Outcome);

fn request(lease: &str) -> LeaseRequest {
    LeaseRequest::exclusive(lease, "k", TTL)
}

fn granted(request: LeaseRequest, token: u64) -> Row {
    (Call::TryAcquire(request), Outcome::Granted { token, ttl_ns: TTL })
}

fn writer(lease: &str, token: u64) -> Row {
    granted(request(lease), token)
}

fn reader(lease: &str, token: u64) -> Row {
    granted(LeaseRequest { mode: Mode::Shared { limit: None }, ..request(lease) }, token)
}

fn revoked(token: u64, leases: usize) -> Row {
    (Call::RevokeLease { key: "k".into(), token }, Outcome::Revoked { leases })
}

fn maybe_revoked(token: u64) -> Row {
    (Call::RevokeLease { key: "k".into(), token }, Outcome::unknown())
}

fn maybe_granted(lease: &str) -> Row {
    (Call::TryAcquire(request(lease)), Outcome::unknown())
}

fn extend(lease: &str, outcome: Outcome) -> Row {
    (Call::Extend { lease: lease.into(), key: "k".into(), ttl_ns: TTL }, outcome)
}

/// Returns a history in which each call ends before the next, and no lease has time to expire.
fn history(rows: &[Row]) -> History {
    let mut builder = HistoryBuilder::new();
    for (at, (call, outcome)) in (0..).zip(rows) {
        let op = builder.invoke(at, "c1", call.clone()).unwrap();
        builder.returned(at, op, outcome.clone()).unwrap();
        if outcome.is_unknown() {
            builder.settled(at, op).unwrap();
        }
    }
    builder.finish()
}

/// Returns the verdict, and asserts that brute force and the general checker agree with it.
#[track_caller]
fn verdict(rows: &[Row]) -> &'static str {
    let case = Case { history: history(rows), options: Options::default(), corrupted: false };
    let compared = compare(&case, true);
    assert!(compared.brute.is_some() && !compared.disagree(), "{compared:?}");
    check(&case.history, &case.options).verdict.word()
}

#[test]
fn repeat_must_spare_the_next_holder() {
    let repeat = |leases, extension| {
        let rows = [writer("a", 1), revoked(1, 1), writer("b", 2), revoked(1, leases)];
        verdict(&[&rows[..], &[extend("b", extension)]].concat())
    };

    assert_eq!(repeat(0, Outcome::Extended), "ok");
    assert_eq!(repeat(0, Outcome::Lost), "violation");
    assert_eq!(repeat(1, Outcome::Lost), "violation");
    assert_eq!(repeat(1, Outcome::Extended), "violation");
}

#[test]
fn only_the_named_reader_ends() {
    let then = |row| verdict(&[reader("a", 1), reader("b", 2), revoked(1, 1), row]);

    assert_eq!(then(extend("a", Outcome::Lost)), "ok");
    assert_eq!(then(extend("b", Outcome::Extended)), "ok");
    assert_eq!(then(extend("a", Outcome::Extended)), "violation");
    assert_eq!(then(extend("b", Outcome::Lost)), "violation");
}

#[test]
fn min_hold_must_end() {
    let holder = granted(LeaseRequest { min_hold_ns: TTL, ..request("a") }, 1);
    let release = (Call::Release { lease: "a".into(), key: "k".into() }, Outcome::Released);

    assert_eq!(verdict(&[holder.clone(), release.clone(), revoked(1, 1), writer("b", 2)]), "ok");
    assert_eq!(verdict(&[holder, release, revoked(1, 0)]), "violation");
}

#[test]
fn response_may_be_the_only_evidence_of_a_token() {
    assert_eq!(verdict(&[maybe_granted("a"), revoked(5, 1), writer("b", 6)]), "ok");
    assert_eq!(verdict(&[maybe_granted("a"), revoked(5, 1), writer("b", 4)]), "violation");
}

#[test]
fn unknown_outcome_excuses_only_the_named_lease() {
    assert_eq!(verdict(&[writer("a", 1), maybe_revoked(1), writer("b", 2)]), "ok");
    assert_eq!(verdict(&[writer("a", 1), maybe_revoked(1), extend("a", Outcome::Extended)]), "ok");
    assert_eq!(verdict(&[writer("a", 2), maybe_revoked(1), writer("b", 3)]), "violation");
}

#[test]
fn unknown_outcome_may_end_a_lease_whose_token_is_unseen() {
    let naming = |token| {
        let unseen = [maybe_granted("a"), extend("a", Outcome::Extended)];
        verdict(&[&unseen[..], &[maybe_revoked(token), writer("b", 9)]].concat())
    };

    assert_eq!(naming(5), "ok");
    assert_eq!(naming(9), "violation");
}

#[test]
fn report_names_the_guarantee_despite_a_revocation_of_another_lease() {
    let history = history(&[reader("a", 1), reader("b", 2), revoked(1, 1), writer("c", 3)]);
    let options = Options::default();

    let report =
        Report::new(&history, &options, &check(&history, &options), Replay::default()).to_string();
    assert!(report.contains("G1"), "{report}");
}

#[test]
fn report_names_the_token() {
    let history = history(&[revoked(7, 1)]);
    let options = Options::default();

    let report =
        Report::new(&history, &options, &check(&history, &options), Replay::default()).to_string();
    assert!(report.contains("revoke_lease with token 7"), "{report}");
    assert!(report.contains("no live lease has token 7"), "{report}");
}

#[test]
fn file_keeps_the_token_and_rejects_zero() {
    let history = history(&[revoked(7, 0)]);
    let mut file = Vec::new();
    history.write_to(&mut file).unwrap();
    let text = String::from_utf8(file).unwrap();
    assert!(text.contains(r#"{"revoke_lease":{"key":"k","token":7}}"#), "{text}");
    assert_eq!(History::read_from(text.as_bytes()).unwrap(), history);

    let zero = text.replace(r#""token":7"#, r#""token":0"#);
    let error = History::read_from(zero.as_bytes()).unwrap_err().to_string();
    assert!(error.contains("tokens begin at 1"), "{error}");
}

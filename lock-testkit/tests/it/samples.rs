//! Checks the verdict of each history in `samples`.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use leasehold_testkit::history::{
    Call, History, HistoryError, Options, Replay, Report, Slack, Verdict, check,
};

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("samples")
}

fn read(name: &str) -> Result<History, HistoryError> {
    History::read_from(BufReader::new(File::open(folder().join(name))?))
}

fn verdict(history: &History, slack_us: u64) -> Verdict {
    let options = Options { slack: Slack::late_by_micros(slack_us), ..Options::default() };
    check(history, &options).verdict
}

#[test]
fn samples_have_expected_verdict_and_round_trip() {
    let mut seen = 0;
    for entry in std::fs::read_dir(folder()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let tested_separately =
            ["unreadable.jsonl", "late-expiry.jsonl", "fast-clock.jsonl", "process-2.jsonl"];
        if tested_separately.contains(&name.as_str()) || name.starts_with("late-grant") {
            continue;
        }

        let history = read(&name).unwrap();
        let is_violation = name.starts_with("violation");
        assert_eq!(verdict(&history, 0).is_violation(), is_violation, "{name}");

        let mut text = Vec::new();
        history.write_to(&mut text).unwrap();
        assert_eq!(History::read_from(text.as_slice()).unwrap(), history, "{name}");
        seen += 1;
    }

    assert!(seen >= 8, "{seen}");
}

#[test]
fn late_expiry_is_allowed_only_within_slack() {
    let history = read("late-expiry.jsonl").unwrap();
    assert!(verdict(&history, 1_000).is_ok());
    assert!(verdict(&history, 500).is_violation());
}

#[test]
fn early_expiry_is_allowed_only_within_rate_ppm() {
    let history = read("fast-clock.jsonl").unwrap();
    let verdict = |rate_ppm| {
        let slack = Slack { rate_ppm, ..Slack::EXACT };
        check(&history, &Options { slack, ..Options::default() }).verdict
    };

    assert!(verdict(200).is_ok());
    assert!(verdict(50).is_violation());
}

/// Recorded on Redis: a waiter's lease expired, was revoked or was extended before `acquire`
/// returned.
#[test]
fn late_grants_are_allowed_only_with_slack() {
    for name in ["late-grant-ran-out", "late-grant-revoked", "late-grant-extended"] {
        let history = read(&format!("{name}.jsonl")).unwrap();
        assert!(verdict(&history, 201).is_ok(), "{name}");
        assert!(verdict(&history, 0).is_violation(), "{name}");

        let without_waits = history.map(|op| {
            if let Call::Acquire { request, .. } = &op.call {
                op.call = Call::TryAcquire(request.clone());
            }
        });
        assert!(
            verdict(&without_waits, 201).is_violation(),
            "{name}: only a waiter's grant can be late"
        );
    }
}

#[test]
fn merged_process_histories_pass() {
    let parts = [read("process-1.jsonl").unwrap(), read("process-2.jsonl").unwrap()];
    let merged = History::merge(&parts).unwrap();
    assert_eq!(merged.len(), 4);
    assert!(verdict(&merged, 0).is_ok());
}

#[test]
fn parse_error_names_line_and_column() {
    let error = read("unreadable.jsonl").unwrap_err().to_string();
    assert!(error.starts_with("line 3, column 31: unknown variant `given`"), "{error}");
}

#[test]
fn report_shows_the_ttl_and_waiters_of_an_impossible_state() {
    // The lease has 990 ns left, and nobody waits.
    for (remaining_ns, waiters) in [(5_000, 0), (990, 2)] {
        let state = format!(
            r#"{{"leases":[{{"token":5,"remaining_ns":{remaining_ns}}}],"waiters":{waiters}}}"#
        );
        let events = [
            r#"{"leasehold_history":1}"#,
            r#"{"t":0,"op":0,"client":"c1","invoke":{"try_acquire":{"lease":"c1.1","keys":["k"],"mode":"exclusive","ttl_ns":1000}}}"#,
            r#"{"t":0,"op":0,"return":{"granted":{"token":5,"ttl_ns":1000}}}"#,
            r#"{"t":10,"op":1,"client":"c2","invoke":{"inspect":{"key":"k"}}}"#,
            &format!(r#"{{"t":10,"op":1,"return":{{"state":{state}}}}}"#),
        ];
        let history = History::read_from(events.join("\n").as_bytes()).unwrap();

        let options = Options::default();
        let checked = check(&history, &options);
        let report = Report::new(&history, &options, &checked, Replay::default()).to_string();

        let response = format!("token 5 for another {remaining_ns} ns, with {waiters} waiting");
        assert!(report.contains(&response), "{report}");
    }
}

#[test]
fn violation_report_names_guarantee_and_leases() {
    let cases = [
        ("violation-double-grant.jsonl", "G1 mutual exclusion: c1.1 (token 1) and c2.1 (token 2)"),
        ("violation-late-extend.jsonl", "G4 late extend: c1.1 on \"k\" had ended by 1000 ns"),
        (
            "violation-token.jsonl",
            "G2 a token that does not grow on \"k\": c1.1 got 5, then c2.1 got 1",
        ),
        ("violation-order.jsonl", "G6 barging: c2 was in the queue of \"k\" before c3 asked"),
    ];

    for (name, expected) in cases {
        let history = read(name).unwrap();
        let options = Options::default();
        let checked = check(&history, &options);
        let report = Report::new(&history, &options, &checked, Replay::default());

        let message = report.sentence.as_deref().unwrap_or_default();
        assert!(message.starts_with(expected), "{name}: {message}");
        assert!(report.core.is_some_and(|core| core.operations.len() <= 3), "{name}");
    }
}

//! Tests that users' names and data can't break a line of a report, or control a terminal.

use std::{fmt, fs, sync::Arc};

use leasehold_testkit::{
    harness::{Case, Failure, Harness, Scenario, SimStore},
    history::{History, Options, Replay, Report, check},
};
use proptest::strategy::Just;

#[allow(dead_code, reason = "its `main` is for the command")]
#[path = "../../examples/check_history.rs"]
mod check_history;

/// A colour code, a newline and a change of the writing direction, in JSON and in a report.
const JSON: &str = r"\u001b[31m\n\u202e";
const ESCAPED: &str = r"\u{1b}[31m\n\u{202e}";

#[track_caller]
fn assert_escaped(text: &str) {
    assert!(text.contains(ESCAPED), "{text}");
    assert!(!text.contains(['\u{1b}', '\u{202e}']), "{text:?}");
}

#[test]
fn report_escapes_client_and_lease_names() {
    for name in ["double-grant", "late-extend", "order", "token"] {
        let path = format!("{}/samples/violation-{name}.jsonl", env!("CARGO_MANIFEST_DIR"));
        let mut text = fs::read_to_string(path).unwrap();
        for field in [r#""client":""#, r#""lease":""#] {
            assert!(text.contains(field), "{text}");
            text = text.replace(field, &format!("{field}{JSON}"));
        }

        let history = History::read_from(text.as_bytes()).unwrap();
        let options = Options::default();
        let report = Report::new(&history, &options, &check(&history, &options), Replay::default());
        assert_escaped(&report.to_string());
    }
}

#[test]
fn syntax_error_escapes_what_it_quotes() {
    let event = format!(r#"{{"t":0,"op":0,"client":"c","invoke":{{"{JSON}":1}}}}"#);
    let text = format!("{{\"leasehold_history\":1}}\n{event}");

    assert_escaped(&History::read_from(text.as_bytes()).unwrap_err().to_string());
}

#[test]
fn check_history_quotes_only_the_escaped_start_of_an_argument() {
    let long = format!("\u{1b}[31m\n\u{202e}{}", "x".repeat(10_000));
    let option = format!("--{long}");

    for arguments in [vec![&*option], vec!["--limit", &long], vec![&long]] {
        let arguments = check_history::parse_arguments(arguments.into_iter().map(str::to_owned));
        let history = arguments.and_then(|arguments| check_history::read_history(&arguments.files));

        let message = history.unwrap_err();
        assert_escaped(&message);
        assert!(message.len() < 400, "{message}");
    }
}

#[test]
fn trace_escapes_the_data_of_a_store() {
    let data = "\u{1b}[31m\n\u{202e}";
    let store = move || fmt::from_fn(move |f| f.write_str(data));
    let serve =
        |store: Arc<SimStore<_>>, ()| async move { store.try_access("read", |_| ()).await.ok() };
    let harness = Harness::new(Scenario::new(store, |_, store| async { store }, Just(()), serve));

    let plan = "nothing".parse().unwrap();
    let case = Case { seed: 0, plan, choices: None, programs: vec![vec![()]] };
    let ran = harness.run(&case);
    assert_escaped(&ran.run.trace.to_string());

    let (before, after, command) = Default::default();
    let failure = Failure { first: case.clone(), case, ran, before, after, tried: 0, command };
    assert_escaped(&failure.to_string());
}

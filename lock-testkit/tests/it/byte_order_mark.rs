//! Tests that the parsers ignore the byte-order mark with which Windows editors begin a file.

use std::{fmt::Debug, fs, path::Path, str::FromStr};

use leasehold_selftest::read_kv;
use leasehold_testkit::{
    harness::{FaultPlan, SimReplay},
    history::History,
    suite::Program,
};

fn saved_on_windows(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

fn assert_parses_alike<T: FromStr<Err: Debug> + Debug + PartialEq>(text: &str) {
    assert_eq!(saved_on_windows(text).parse::<T>().unwrap(), text.parse::<T>().unwrap());
}

#[test]
fn history_ignores_only_a_leading_mark() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("samples/ok.jsonl");
    let text = fs::read_to_string(path).unwrap();
    let read = |text: &str| History::read_from(text.as_bytes());

    for start in ["", "\n"] {
        let saved = saved_on_windows(&format!("{start}{text}"));
        assert_eq!(read(&saved).unwrap(), read(&text).unwrap());
    }

    let error = read(&text.replacen('\n', "\n\u{feff}", 1)).unwrap_err().to_string();
    assert!(error.starts_with("line 2, column 1: "), "{error}");
}

#[test]
fn key_value_history_ignores_a_leading_mark() {
    let text = "{:process 0, :type :invoke, :f :put, :key \"a\", :value \"x\"}\n";
    assert_eq!(read_kv(&saved_on_windows(text)).unwrap().len(), 1);
}

#[test]
fn plan_ignores_a_leading_mark_and_counts_columns_after_it() {
    assert_parses_alike::<FaultPlan>("crash client 1\npause holder for 2 ttl after grant 1\n");
    assert_parses_alike::<FaultPlan>("# a comment\ncrash client 1\n");

    let error = saved_on_windows("crash me").parse::<FaultPlan>().unwrap_err();
    assert_eq!((error.line, error.column), (1, 7));
}

#[test]
fn replay_lines_ignore_a_leading_mark() {
    assert_parses_alike::<SimReplay>("seed 4 / crash client 1 at 0s / 3,0x4,1\n");
    assert_parses_alike::<Program>("order 3 / try a x 40ms | +5ms try a x 40ms\n");
}

//! Histories, fault plans, replay lines and programs: what people keep beside their tests and in reports of failures.

use std::{fmt, str::FromStr};

use leasehold_testkit::{
    harness::{FaultPlan, SimReplay},
    history::{History, Options, check},
    suite::Program,
};

use super::text;

/// Asserts that the first field of each line parses, and keeps its value when it is written again.
fn every_line<T: FromStr<Err: fmt::Display> + fmt::Display + fmt::Debug + PartialEq>(file: &str) {
    let lines = text(file);
    for line in lines.lines().filter_map(|line| line.split('\t').next()) {
        let read = |text: &str| {
            text.parse::<T>().unwrap_or_else(|error| panic!("stored/{file}: {text}: {error}"))
        };
        let stored = read(line);
        assert_eq!(read(&stored.to_string()), stored, "{line}");
    }
    assert!(lines.lines().count() > 2, "stored/{file}");
}

#[test]
fn a_history() {
    let stored = text("history.jsonl");
    let history = History::read_from(stored.as_bytes()).unwrap();
    assert!(check(&history, &Options::default()).verdict.is_ok());
    assert_eq!((history.process(), history.len()), (Some("p1"), 17));
    let mut written = Vec::new();
    history.write_to(&mut written).unwrap();
    // All but the note, which is for people.
    let events = |text: &str| text.lines().skip(1).map(str::to_owned).collect::<Vec<_>>();
    assert_eq!(events(&String::from_utf8(written).unwrap()), events(&stored));
}

#[test]
fn fault_plans() {
    every_line::<FaultPlan>("plans.txt");
    every_line::<FaultPlan>("plans-c414c05.txt");
    every_line::<FaultPlan>("plans-264d818.txt");
    every_line::<FaultPlan>("plans-a7b9c8e.txt");
    every_line::<FaultPlan>("plans-51b238a.txt");
}

#[test]
fn replay_lines() {
    every_line::<SimReplay>("replays.txt");
    every_line::<SimReplay>("runs-264d818.txt");
    every_line::<SimReplay>("runs-a7b9c8e.txt");
    every_line::<SimReplay>("runs-285e602.txt");
    every_line::<SimReplay>("cases-a7b9c8e.txt");
    every_line::<SimReplay>("cases-51b238a.txt");
}

#[test]
fn programs() {
    every_line::<Program>("programs.txt");
}

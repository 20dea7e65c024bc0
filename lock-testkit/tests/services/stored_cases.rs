//! Tests that a shrunk case which an earlier release stored still fails for its bug.

use leasehold_testkit::harness::{Case, Finding, Harness, SimReplay, Subject};
use serde::Deserialize;

use crate::{
    bank, booking, journal, lake, leader, mailer, migration, payment, relay, resume, retries,
    rotation, shop,
};

/// Each line has a service's name, a replay line, each client's requests as JSON, and the failure.
const CASES: &str = include_str!("../../released/stored/failures-55d99b6.txt");

/// Asserts that each stored case of `service` fails with its bug, and passes without it.
#[track_caller]
fn assert_cases_find_bug<S: Subject<Op: Deserialize<'static>>>(
    service: &str,
    harness: impl Fn(bool) -> Harness<S>,
) {
    let rows = CASES.lines().map(|line| line.split('\t').collect::<Vec<_>>());
    let rows: Vec<_> = rows.filter(|fields| fields[0] == service).collect();
    assert!(!rows.is_empty(), "no case of {service}");

    for fields in rows {
        let [_, replay, programs, failure] = fields[..] else { panic!("{fields:?}") };
        let SimReplay { seed, plan, choices } = replay.parse().unwrap();
        let programs = serde_json::from_str(programs).unwrap();
        let case = Case { seed, plan, choices: Some(choices), programs };

        let found = harness(true).run(&case).run.finding().map(Finding::to_string);
        assert_eq!(found.as_deref().map(bug_of), Some(bug_of(failure)), "{service}: {replay}");
        assert_eq!(harness(false).run(&case).run.findings, [], "{service}: {replay}");
    }
}

/// Drops the values that follow the colon, which depend on the trace.
fn bug_of(failure: &str) -> &str {
    failure.split(':').next().unwrap()
}

#[test]
fn stored_cases_fail_for_their_bug() {
    assert_cases_find_bug("bank", bank::harness);
    assert_cases_find_bug("booking", booking::harness);
    assert_cases_find_bug("journal", journal::harness);
    assert_cases_find_bug("lake", lake::harness);
    assert_cases_find_bug("leader", leader::harness);
    assert_cases_find_bug("mailer", mailer::harness);
    assert_cases_find_bug("migration", |buggy| migration::harness(3, buggy));
    assert_cases_find_bug("payment", payment::harness);
    assert_cases_find_bug("relay", relay::harness);
    assert_cases_find_bug("resume", resume::harness);
    assert_cases_find_bug("retries", |buggy| {
        retries::harness(retries::Options { lookups: 0, is_idempotent: !buggy })
    });
    assert_cases_find_bug("rotation", |buggy| rotation::harness(buggy, true));
    assert_cases_find_bug("shop", shop::harness);
}

#[cfg(feature = "redis")]
#[test]
fn stored_cases_fail_for_their_bug_on_redis() {
    let redis = leasehold_testkit::harness::SimRedis::one_server;

    assert_cases_find_bug("bank on Redis", |buggy| bank::harness(buggy).on_redis(redis()));
    assert_cases_find_bug("payment on Redis", |buggy| payment::harness(buggy).on_redis(redis()));
}

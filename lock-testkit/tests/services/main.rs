//! Tests that the harness finds the bug in each sample service, and passes the correct variant.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests fail the test")]
#![allow(clippy::disallowed_methods, reason = "users take their time from tokio")]
#![cfg_attr(not(feature = "__slow_tests"), allow(unused, reason = "the slow tests use it"))]

#[cfg(feature = "__slow_tests")]
mod bank;
#[cfg(feature = "__slow_tests")]
mod booking;
#[cfg(feature = "__slow_tests")]
mod code;
#[cfg(feature = "__slow_tests")]
mod databases;
mod first;
mod hung_leader;
#[cfg(feature = "__slow_tests")]
mod invoices;
#[cfg(feature = "__slow_tests")]
mod job;
#[cfg(feature = "__slow_tests")]
mod journal;
#[cfg(feature = "__slow_tests")]
mod lake;
#[cfg(feature = "__slow_tests")]
mod leader;
#[cfg(feature = "__slow_tests")]
mod ledger;
#[cfg(feature = "__slow_tests")]
mod mailer;
#[cfg(feature = "__slow_tests")]
mod migration;
#[cfg(all(feature = "__slow_tests", feature = "redis"))]
mod on_redis;
#[cfg(feature = "__slow_tests")]
mod payment;
#[cfg(feature = "__slow_tests")]
mod relay;
#[cfg(feature = "__slow_tests")]
mod resume;
#[cfg(feature = "__slow_tests")]
mod retries;
#[cfg(feature = "__slow_tests")]
mod rotation;
#[path = "../../src/searches.rs"]
mod searches;
#[cfg(feature = "__slow_tests")]
mod session;
#[cfg(feature = "__slow_tests")]
mod shop;
#[cfg(feature = "__slow_tests")]
mod stored_cases;
#[cfg(feature = "__slow_tests")]
mod strict;

use std::{collections::BTreeSet, time::Duration};

use leasehold_testkit::harness::{Harness, Subject};

/// The TTL of `Config::default()`.
const TTL: Duration = Duration::from_secs(30);

/// The invariant of most services: no entry occurs twice in `log`.
fn check_unique(log: &[u32]) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    log.iter()
        .find(|entry| !seen.insert(**entry))
        .map_or(Ok(()), |entry| Err(format!("done twice: {entry}")))
}

/// Asserts that each search finds a failure within 200 seeds, and that the summary of the first
/// report contains all `phrases`.
#[track_caller]
#[expect(clippy::print_stdout, reason = "`--nocapture` shows what a user would read")]
fn assert_caught<S: Subject>(harness: &Harness<S>, phrases: &[&str]) {
    for search in searches::seeds(1) {
        let result = harness.hunt(search * 1_000_000, 200);
        let report = result.failure.expect("the bug is found").to_string();
        let (summary, _) = report.split_once("what happened:").unwrap();

        println!("found with seed {} of 200: {summary}", result.plans);
        assert!(
            search > 0 || phrases.iter().all(|phrase| summary.contains(phrase)),
            "{phrases:?}:\n{report}"
        );
    }
}

/// Returns how many seeds a correct service must pass: 200, or 1,000 before a release.
fn seeds() -> u64 {
    searches::seeds(200).end
}

/// A service's glue is the code between the imports and the first test of its file.
#[test]
fn services_need_at_most_30_lines_of_glue() {
    for file in [
        include_str!("bank.rs"),
        include_str!("invoices.rs"),
        include_str!("mailer.rs"),
        include_str!("payment.rs"),
        include_str!("relay.rs"),
        include_str!("shop.rs"),
    ] {
        let (_, last_import) = file.split_once("\nuse crate::").unwrap();
        let (_, after_imports) = last_import.split_once(';').unwrap();
        let (glue, _) = after_imports.split_once("#[test]").unwrap();

        let is_code = |line: &&str| !line.trim().is_empty() && !line.trim().starts_with("//");
        let lines = glue.lines().filter(is_code).count();
        assert!((10..=30).contains(&lines), "{lines} lines:{glue}");
    }
}

#[test]
fn simulator_guide_quotes_only_tested_code() {
    let guide = include_str!("../../../docs/simulator.md");
    let (introduction, rest) = guide.split_once("## Your own service").unwrap();
    assert!(introduction.contains(include_str!("first.rs")), "the first example is a whole file");

    let tested_files = [
        include_str!("code/shop.rs"),
        include_str!("shop.rs"),
        include_str!("invoices.rs"),
        include_str!("on_redis.rs"),
        include_str!("../../../examples/sqlx/src/simulated.rs"),
    ];
    let snippets =
        rest.split("```rust\n").skip(1).map(|snippet| snippet.split("```").next().unwrap());
    let snippets: Vec<_> = snippets.collect();
    assert!(snippets.len() >= 2);

    for snippet in snippets {
        assert!(
            tested_files.iter().any(|file| file.contains(snippet)),
            "not in a tested file:\n{snippet}"
        );
    }
}

/// A page may wrap the report's lines, leave some out, and shorten others with `…`.
#[cfg(feature = "__slow_tests")]
#[test]
fn the_manual_quotes_a_real_report() {
    let report = first::harness().hunt(0, 200).failure.unwrap().to_string();

    for page in [include_str!("../../../README.md"), include_str!("../../../docs/simulator.md")] {
        let (_, quote) = page.split_once("```text\n").unwrap();
        let (quote, _) = quote.split_once("```").unwrap();
        for piece in quote.split(['\n', '…']) {
            assert!(report.contains(piece.trim()), "{piece:?} is not in:\n{report}");
        }
    }
}

/// This case is pasted from the report of the manual's first test.
#[test]
#[should_panic(expected = "sold twice: [0, 0]")]
fn a_pasted_case_reproduces_the_failure() {
    let harness = first::harness();

    use leasehold_testkit::harness::Case;
    let case = Case {
        seed: 1,
        plan: "start client 2 at 20400ms; pause holder for 1.25 ttl before write 1"
            .parse()
            .unwrap(),
        choices: Some("".parse().unwrap()),
        programs: vec![vec![], vec![()], vec![()]],
    };
    assert_eq!(harness.run(&case).run.findings, []);
}

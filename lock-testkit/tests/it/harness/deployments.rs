//! Tests staggered starts, shutdowns and replacement of clients.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::time::Duration;

use leasehold::ErrorKind;
use leasehold_testkit::harness::{Case, CaseResult, Choices, FaultPlan};
use tokio::time::{interval, sleep};

use super::log_service::{
    LogHarness, Service, assert_passes, expect_report, harness, harness_with_startup,
};

const SECOND: Duration = Duration::from_secs(1);

/// Runs one case, and asserts that it has no finding and that every fault was injected.
fn expect_clean_run(
    harness: &LogHarness,
    plan: &str,
    programs: Vec<Vec<()>>,
) -> CaseResult<(), ()> {
    let choices = Some(Choices::default());
    let result = harness.run(&Case { seed: 0, plan: plan.parse().unwrap(), choices, programs });
    assert!(
        result.run.is_ok() && result.run.missed.is_empty(),
        "{:?}\n{}",
        result.run.findings,
        result.run.trace
    );
    result
}

/// Returns the start time of each request, in whole seconds.
fn start_seconds(result: &CaseResult<(), ()>) -> Vec<u64> {
    result.calls.iter().map(|call| Duration::from_nanos(call.from.at_ns).as_secs()).collect()
}

#[test]
fn start_delays_clients_and_the_fault_phase() {
    let plan =
        "start all clients at 1000s; start client 2 at 1007s; pause client 2 for 1s at 1008s";
    let harness = harness(|_| async {
        sleep(SECOND * 2).await;
        Some(())
    });

    assert_eq!(start_seconds(&expect_clean_run(&harness, plan, vec![vec![()]; 2])), [1_000, 1_007]);
}

#[test]
fn start_and_shut_down_round_trip_and_reject_bad_syntax() {
    let text = "start client 2 at 7s; shut down holder within 1 ttl before write 2 plus 1ms";
    assert_eq!(text.parse::<FaultPlan>().unwrap().to_string(), text);

    for (invalid, expected) in [
        ("start holder at 1s", "`client` or `all clients`"),
        ("start client 2 after grant", "`at`"),
        ("shut down client 1 at 1s", "`within`"),
    ] {
        assert_eq!(invalid.parse::<FaultPlan>().unwrap_err().expected, expected);
    }
}

/// The owner works for most of each period, without checking that it is still the owner.
async fn periodic_job(service: Service) {
    let election = service.locker.election("job");
    let mut ticks = interval(SECOND * 25);
    for _ in 0..4 {
        ticks.tick().await;
        if matches!(election.claim().await, Ok(true)) {
            let number = service.read(None).await.unwrap();
            sleep(SECOND * 20).await;
            service.write("write", number, None).await;
        }
    }
}

#[test]
fn finds_job_that_relies_on_aligned_timers() {
    let wait = |_| async {
        sleep(SECOND * 100).await;
        Some(())
    };
    let harness = harness_with_startup(|service| drop(tokio::spawn(periodic_job(service))), wait);

    let failure = harness.operations(1).unfenced().hunt(0, 16).failure.expect("the bug is found");
    assert!(failure.sentence().starts_with("twice"), "{failure}");
    assert!(failure.case.plan.to_string().contains("start client "), "{failure}");
}

/// Discards a message after a permanent error. Only the `buggy` variant treats `Closed` as one.
fn consumer(buggy: bool) -> LogHarness {
    let harness = harness(move |service| async move {
        match service.locker.acquire("log").await {
            Ok(_guard) => service.append(None).await,
            Err(error) if error.is_retryable() || error.is_contended() => None,
            Err(error) if error.kind() == ErrorKind::Closed && !buggy => None,
            Err(error) => {
                service.node.fail(format!("given up: {error}"));
                None
            }
        }
    });
    harness.unfenced()
}

#[test]
fn with_shutdowns_finds_message_lost_in_shutdown() {
    let report = expect_report(&consumer(true).with_shutdowns());
    assert!(report.starts_with("given up") && report.contains("as in a deployment"), "{report}");

    assert_passes(&consumer(true));
    assert_passes(&consumer(false).with_shutdowns());
}

#[test]
fn shut_down_finishes_request_and_leaves_next_to_successor() {
    let shutdown = "shut down holder within 10s before read";
    let result = expect_clean_run(&consumer(true), shutdown, vec![vec![(), ()]]);
    assert_eq!(start_seconds(&result), [0, 10]);
    assert!(result.calls.iter().all(|call| call.out.is_some()), "{}", result.run.trace);

    let result = expect_clean_run(
        &consumer(true),
        &format!("{shutdown}; crash client 1 for 1s at 2s"),
        vec![vec![(), ()]],
    );
    assert_eq!(start_seconds(&result), [0, 3]);
    assert_eq!(result.run.trace.to_string().matches("client 1 restarts").count(), 1);
}

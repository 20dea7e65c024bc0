//! Clients start at different times, and are shut down and replaced.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::time::Duration;

use leasehold::ErrorKind;
use leasehold_testkit::harness::{Case, CaseResult, Choices, FaultPlan};
use tokio::time::{interval, sleep};

use super::log_service::{
    LogHarness, Service, assert_passes, expect_report, harness, harness_with_startup,
};

const SECOND: Duration = Duration::from_secs(1);

fn run(harness: &LogHarness, plan: &str, programs: Vec<Vec<()>>) -> CaseResult<(), ()> {
    let choices = Some(Choices::default());
    let ran = harness.run(&Case { seed: 0, plan: plan.parse().unwrap(), choices, programs });
    assert!(
        ran.run.is_ok() && ran.run.missed.is_empty(),
        "{:?}\n{}",
        ran.run.findings,
        ran.run.trace
    );
    ran
}

/// The second in which each request began.
fn beginnings(ran: &CaseResult<(), ()>) -> Vec<u64> {
    ran.calls.iter().map(|call| Duration::from_nanos(call.from.at_ns).as_secs()).collect()
}

#[test]
fn a_client_starts_when_the_plan_says_and_faults_have_their_whole_time_afterwards() {
    let plan =
        "start all clients at 1000s; start client 2 at 1007s; pause client 2 for 1s at 1008s";
    let service = harness(|_| async {
        sleep(SECOND * 2).await;
        Some(())
    });
    assert_eq!(beginnings(&run(&service, plan, vec![vec![()]; 2])), [1_000, 1_007]);
}

#[test]
fn the_lines_of_a_deployment_survive_their_text_and_refuse_what_means_nothing() {
    let text = "start client 2 at 7s; shut down holder within 1 ttl before write 2 plus 1ms";
    assert_eq!(text.parse::<FaultPlan>().unwrap().to_string(), text);
    for (wrong, expected) in [
        ("start holder at 1s", "`client` or `all clients`"),
        ("start client 2 after grant", "`at`"),
        ("shut down client 1 at 1s", "`within`"),
    ] {
        assert_eq!(wrong.parse::<FaultPlan>().unwrap_err().expected, expected);
    }
}

/// The owner works for most of each period, and never asks whether it still is the owner.
async fn periodic_job(it: Service) {
    let election = it.locker.election("job");
    let mut ticks = interval(SECOND * 25);
    for _ in 0..4 {
        ticks.tick().await;
        if matches!(election.claim().await, Ok(true)) {
            let number = it.read(None).await.unwrap();
            sleep(SECOND * 20).await;
            it.write("write", number, None).await;
        }
    }
}

#[test]
fn a_job_that_is_right_only_while_all_timers_have_one_phase_is_found() {
    let wait = |_| async {
        sleep(SECOND * 100).await;
        Some(())
    };
    let service = harness_with_startup(|it| drop(tokio::spawn(periodic_job(it))), wait);
    let failure = service.operations(1).unfenced().hunt(0, 16).failure.expect("it is found");
    assert!(failure.sentence().starts_with("twice"), "{failure}");
    assert!(failure.case.plan.to_string().contains("start client "), "{failure}");
}

/// Gives a message up if its error is not retryable. The right one makes an exception of `Closed`.
fn consumer(wrong: bool) -> LogHarness {
    let service = harness(move |it| async move {
        match it.locker.acquire("log").await {
            Ok(_guard) => it.append(None).await,
            Err(error) if error.is_retryable() || error.is_contended() => None,
            Err(error) if error.kind() == ErrorKind::Closed && !wrong => None,
            Err(error) => {
                it.node.fail(format!("given up: {error}"));
                None
            }
        }
    });
    service.unfenced()
}

#[test]
fn a_message_that_is_lost_in_a_shutdown_is_found_on_request() {
    let report = expect_report(&consumer(true).with_shutdowns());
    assert!(report.starts_with("given up") && report.contains("as in a deployment"), "{report}");
    assert_passes(&consumer(true));
    assert_passes(&consumer(false).with_shutdowns());
}

#[test]
fn a_client_that_is_shut_down_finishes_its_request_and_leaves_the_next_to_its_successor() {
    let shutdown = "shut down holder within 10s before read";
    let ran = run(&consumer(true), shutdown, vec![vec![(), ()]]);
    assert_eq!(beginnings(&ran), [0, 10]);
    assert!(ran.calls.iter().all(|call| call.out.is_some()), "{}", ran.run.trace);

    let ran = run(
        &consumer(true),
        &format!("{shutdown}; crash client 1 for 1s at 2s"),
        vec![vec![(), ()]],
    );
    assert_eq!(beginnings(&ran), [0, 3]);
    assert_eq!(ran.run.trace.to_string().matches("client 1 restarts").count(), 1);
}

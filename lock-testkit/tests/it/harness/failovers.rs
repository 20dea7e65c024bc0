//! Tests leases that a failover makes unconfirmed, and runs with fewer clients.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{collections::BTreeSet, time::Duration};

use leasehold::{Lease, Loss};
use leasehold_testkit::harness::{Case, Sim};
use tokio::time::sleep;

use super::log_service::{
    LogHarness, Service, assert_passes, expect_report, harness, harness_with_startup,
};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn unconfirmed_lease_is_lost_but_blocks_key_until_release() {
    let plan = "unconfirm holder before work".parse().unwrap();
    let run = Sim::new(1).clients(1).plan(plan).run(async |node| {
        let locker = node.locker();
        let other = node.locker();
        let guard = locker.lock("job").keep_alive().await.unwrap();

        node.point("work").await;
        assert_eq!(guard.lost().await, Loss::Unconfirmed);
        assert!(other.try_acquire("job").await.unwrap().is_none());

        drop(guard);
        drop(other.lock("job").wait(SECOND / 10).await.unwrap());
    });

    assert_eq!((&run.findings[..], &run.missed[..]), (&[][..], &[][..]), "{}", run.trace);
}

/// Acknowledges an export when it is done. With `buggy`, also when its lease was lost.
fn exporter(buggy: bool, work: Duration) -> LogHarness {
    let harness = harness(move |service| async move {
        let mut done = false;
        let export = async |_: Lease| {
            let number = service.read(None).await;
            sleep(work).await;
            done = service.write("write", number?, None).await.is_some();
            Some(())
        };

        let acknowledged = match service.locker.lock("log").keep_alive().with(export).await {
            Ok(_) => true,
            Err(error) => buggy && error.kind() == leasehold::ErrorKind::LeaseLost,
        };
        if acknowledged && !done {
            service.node.fail("acknowledged, but not done");
        }
        Some(())
    });
    harness.unfenced()
}

#[test]
fn unfenced_finds_mishandled_lease_loss_even_in_short_work() {
    for work in [SECOND / 100, SECOND * 20] {
        let report = expect_report(&exporter(true, work));
        assert!(report.starts_with("acknowledged, but not done"), "{report}");
        assert!(report.contains("its lease on \"log\" is unconfirmed"), "{report}");

        assert_passes(&exporter(false, work));
    }
}

/// Returns a harness whose requests wait until the leader has appended to the log.
fn with_leader(startup: fn(Service)) -> LogHarness {
    let harness = harness_with_startup(startup, |service| async move {
        let length = async || service.log.access("poll", |log| log.len()).await;
        let before = length().await;
        while length().await == before {
            sleep(SECOND * 5).await;
        }
        Some(())
    });
    harness.operations(2)
}

/// Leads for `terms` terms, and appends to the log during each.
async fn lead(service: Service, terms: usize) {
    for _ in 0..terms {
        let leadership = loop {
            match service.locker.election("leader").campaign().await {
                Ok(leadership) => break leadership,
                Err(_) => sleep(SECOND).await,
            }
        };

        let work = async {
            loop {
                service.append(Some(leadership.token().get())).await;
                sleep(SECOND * 10).await;
            }
        };
        tokio::select! { biased; _ = leadership.lost() => {}, () = work => {} }
    }
}

#[test]
fn finds_leader_that_never_campaigns_again_with_default_clients() {
    let report = expect_report(&with_leader(|service| drop(tokio::spawn(lead(service, 1)))));
    assert!(report.contains("plan: only 1 client; "), "{report}");

    assert_passes(&with_leader(|service| drop(tokio::spawn(lead(service, usize::MAX)))));
}

/// Runs `case`, and counts the clients that start.
fn started_clients(harness: &LogHarness, case: &Case<()>) -> usize {
    let trace = harness.run(case).run.trace.to_string();
    trace.lines().filter(|line| line.contains(" starts") && !line.contains("request")).count()
}

#[test]
fn seeds_have_every_number_of_clients_up_to_the_setting() {
    let harness = harness(|_| async { Some(()) }).clients(5);
    let counts: BTreeSet<_> =
        (0..200).map(|seed| started_clients(&harness, &harness.case(seed))).collect();
    assert_eq!(counts, (1..=5).collect());
}

#[test]
fn case_with_fewer_programs_still_starts_every_client() {
    let plan = "crash client 3 at 1s".parse().unwrap();
    let case = Case { seed: 3, plan, choices: None, programs: vec![vec![()]] };
    assert_eq!(started_clients(&harness(|_| async { Some(()) }), &case), 3);
}

//! A failover takes leases from holders whose work is short, and a service may run alone.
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
fn an_unconfirmed_lease_is_lost_to_its_holder_and_keeps_the_key_until_its_release() {
    let plan = "unconfirm holder before work".parse().unwrap();
    let run = Sim::new(1).clients(1).plan(plan).run(async |node| {
        let (locker, other) = (node.locker(), node.locker());
        let guard = locker.lock("job").keep_alive().await.unwrap();
        node.point("work").await;
        assert_eq!(guard.lost().await, Loss::Unconfirmed);
        assert!(other.try_acquire("job").await.unwrap().is_none());
        drop(guard);
        drop(other.lock("job").wait(SECOND / 10).await.unwrap());
    });
    assert_eq!((&run.findings[..], &run.missed[..]), (&[][..], &[][..]), "{}", run.trace);
}

/// Acknowledges an export when it is done. With `wrong`, also when its lease was lost.
fn exporting(wrong: bool, work: Duration) -> LogHarness {
    let service = harness(move |it| async move {
        let mut done = false;
        let export = async |_: Lease| {
            let number = it.read(None).await;
            sleep(work).await;
            done = it.write("write", number?, None).await.is_some();
            Some(())
        };
        let acknowledged = match it.locker.lock("log").keep_alive().with(export).await {
            Ok(_) => true,
            Err(error) => wrong && error.kind() == leasehold::ErrorKind::LeaseLost,
        };
        if acknowledged && !done {
            it.node.fail("acknowledged, but not done");
        }
        Some(())
    });
    service.unfenced()
}

#[test]
fn a_wrong_handler_of_a_lost_lease_is_found_without_a_fence_however_short_the_work() {
    for work in [SECOND / 100, SECOND * 20] {
        let report = expect_report(&exporting(true, work));
        assert!(report.starts_with("acknowledged, but not done"), "{report}");
        assert!(report.contains("its lease on \"log\" is unconfirmed"), "{report}");
        assert_passes(&exporting(false, work));
    }
}

/// A request waits until the leader has appended to the log.
fn led(begin: fn(Service)) -> LogHarness {
    let service = harness_with_startup(begin, |it| async move {
        let length = async || it.log.access("poll", |log| log.len()).await;
        let before = length().await;
        while length().await == before {
            sleep(SECOND * 5).await;
        }
        Some(())
    });
    service.operations(2)
}

/// Campaigns for so many terms, and appends to the log during each.
async fn lead(it: Service, terms: usize) {
    for _ in 0..terms {
        let leadership = loop {
            match it.locker.election("leader").campaign().await {
                Ok(leadership) => break leadership,
                Err(_) => sleep(SECOND).await,
            }
        };
        let work = async {
            loop {
                it.append(Some(leadership.token().get())).await;
                sleep(SECOND * 10).await;
            }
        };
        tokio::select! { biased; _ = leadership.lost() => {}, () = work => {} }
    }
}

#[test]
fn a_leader_that_never_campaigns_again_is_found_with_the_default_number_of_clients() {
    let report = expect_report(&led(|it| drop(tokio::spawn(lead(it, 1)))));
    assert!(report.contains("plan: only 1 client; "), "{report}");
    assert_passes(&led(|it| drop(tokio::spawn(lead(it, usize::MAX)))));
}

/// The clients that start in the run of this case.
fn started(harness: &LogHarness, case: &Case<()>) -> usize {
    let trace = harness.run(case).run.trace.to_string();
    trace.lines().filter(|line| line.contains(" starts") && !line.contains("request")).count()
}

#[test]
fn seeds_have_every_number_of_clients_up_to_the_setting() {
    let service = harness(|_| async { Some(()) }).clients(5);
    let counts: BTreeSet<_> = (0..200).map(|seed| started(&service, &service.case(seed))).collect();
    assert_eq!(counts, (1..=5).collect());
}

#[test]
fn a_stored_case_with_fewer_programs_than_clients_still_starts_every_client() {
    let plan = "crash client 3 at 1s".parse().unwrap();
    let case = Case { seed: 3, plan, choices: None, programs: vec![vec![()]] };
    assert_eq!(started(&harness(|_| async { Some(()) }), &case), 3);
}

//! A report says what the lock answered, what a client waits for, and what the clocks showed.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{future::pending, time::Duration};

use tokio::time::sleep;

use super::log_service::{
    Service, TTL, assert_passes, expect_report, harness, harness_with_startup,
};

const SECOND: Duration = Duration::from_secs(1);

#[track_caller]
fn says(report: &str, parts: &[&str]) {
    let (summary, _) = report.split_once("what happened:").unwrap();
    assert!(parts.iter().all(|part| summary.contains(part)), "{parts:?}:\n{report}");
}

#[test]
fn a_wait_that_ran_out_is_in_the_summary_and_in_the_trace() {
    let service = harness(|it| async move {
        let _or_not = it.locker.acquire("log").await;
        let number = it.read(None).await?;
        sleep(SECOND * 12).await;
        it.write("write", number, None).await
    });
    let report = expect_report(&service.faults(0));
    let answer = "acquire of \"log\" (exclusive): timed out, held by client ";
    says(&report, &["Responses from the lock server:", answer]);
    assert!(report.matches(answer).count() > 1, "{report}");
}

#[test]
fn a_hang_says_who_waits_for_whom_in_few_lines() {
    let service = harness(|it| async move {
        let _guard = it.locker.lock("log").keep_alive().await.ok()?;
        while it.locker.try_acquire("log").await.ok()?.is_none() {
            sleep(SECOND * 5).await;
        }
        Some(())
    });
    let report = expect_report(&service.clients(1).operations(1).faults(0));
    says(&report, &["It has been waiting for \"log\" since ", "Client 1 has held \"log\" since "]);
    assert!(report.contains("more lines like those above"), "{report}");
    assert!(report.lines().count() < 100, "{report}");
}

#[test]
fn a_hang_in_the_service_is_not_blamed_on_the_lock() {
    let service = harness(|it| async move {
        let _guard = it.locker.lock("log").keep_alive().await.ok()?;
        it.read(None).await?;
        pending().await
    });
    let report = expect_report(&service.clients(1).operations(1).faults(0));
    says(
        &report,
        &["in its own code, not for a lock", "its last access was `read`", "It holds \"log\"."],
    );
}

#[test]
fn a_leader_in_a_spawned_task_passes() {
    fn lead(it: Service) {
        tokio::spawn(async move {
            let term = async |lease: leasehold::Lease| {
                it.append(Some(lease.token().get())).await;
                pending::<()>().await;
            };
            it.locker.election("leader").run(term).await
        });
    }
    let wait = |_| async {
        sleep(SECOND).await;
        Some(())
    };
    assert_passes(&harness_with_startup(lead, wait).operations(1));
}

#[test]
fn a_guard_that_a_request_leaves_to_a_task_for_ever_is_found() {
    let service = harness(|it| async move {
        let guard = it.locker.lock("log").keep_alive().await.ok()?;
        tokio::spawn(async move {
            let _kept = guard;
            pending::<()>().await;
        });
        Some(())
    });
    says(&expect_report(&service), &["is still on the server", "a task still has it"]);
}

#[test]
fn clocks_that_matter_are_in_the_summary_and_can_be_bounded() {
    let service = || {
        harness(|it| async move {
            let ahead = it.node.wall_clock().now().since(it.node.true_time() + SECOND * 86_400);
            if ahead > TTL / 2 {
                it.node.fail("too early");
            }
            let guard = it.locker.acquire("log").await.ok()?;
            it.append(Some(guard.token().get())).await
        })
    };
    says(&expect_report(&service().faults(0)), &["The wall clocks started ", "s apart"]);
    assert_passes(&service().clock_offset(SECOND));
}

#[test]
fn a_write_under_a_read_lock_or_a_permit_is_named() {
    let reader = harness(|it| async move {
        let _guard = it.locker.read("log").await.ok()?;
        it.append(None).await
    });
    says(&expect_report(&reader.faults(0)), &["wrote to the store under a read lock on \"log\""]);
    let one_of_two = harness(|it| async move {
        let _permit = it.locker.semaphore("log", 2).acquire().await.ok()?;
        it.append(None).await
    });
    says(&expect_report(&one_of_two.faults(0)), &["wrote to the store under a permit on \"log\""]);
}

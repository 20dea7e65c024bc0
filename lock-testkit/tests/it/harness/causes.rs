//! Tests that a report names causes: the lock server's responses, pending waits and clock offsets.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{future::pending, time::Duration};

use tokio::time::sleep;

use super::log_service::{
    Service, TTL, assert_passes, expect_report, harness, harness_with_startup,
};

const SECOND: Duration = Duration::from_secs(1);

#[track_caller]
fn assert_summary_contains(report: &str, parts: &[&str]) {
    let (summary, _) = report.split_once("what happened:").unwrap();
    assert!(parts.iter().all(|part| summary.contains(part)), "{parts:?}:\n{report}");
}

#[test]
fn timed_out_wait_appears_in_summary_and_trace() {
    let harness = harness(|service| async move {
        let _result = service.locker.acquire("log").await;
        let number = service.read(None).await?;
        sleep(SECOND * 12).await;
        service.write("write", number, None).await
    });

    let report = expect_report(&harness.faults(0));
    let response = "acquire of \"log\" (exclusive): timed out, held by client ";
    assert_summary_contains(&report, &["Responses from the lock server:", response]);
    assert!(report.matches(response).count() > 1, "{report}");
}

#[test]
fn hang_report_names_waiter_and_holder_briefly() {
    let harness = harness(|service| async move {
        let _guard = service.locker.lock("log").keep_alive().await.ok()?;
        while service.locker.try_acquire("log").await.ok()?.is_none() {
            sleep(SECOND * 5).await;
        }
        Some(())
    });

    let report = expect_report(&harness.clients(1).operations(1).faults(0));
    assert_summary_contains(
        &report,
        &["It has been waiting for \"log\" since ", "Client 1 has held \"log\" since "],
    );
    assert!(report.contains("more lines like those above"), "{report}");
    assert!(report.lines().count() < 100, "{report}");
}

#[test]
fn a_hang_in_the_service_is_not_blamed_on_the_lock() {
    let harness = harness(|service| async move {
        let _guard = service.locker.lock("log").keep_alive().await.ok()?;
        service.read(None).await?;
        pending().await
    });

    let report = expect_report(&harness.clients(1).operations(1).faults(0));
    assert_summary_contains(
        &report,
        &["in its own code, not for a lock", "its last access was `read`", "It holds \"log\"."],
    );
}

#[test]
fn a_leader_in_a_spawned_task_passes() {
    fn lead(service: Service) {
        tokio::spawn(async move {
            let term = async |lease: leasehold::Lease| {
                service.append(Some(lease.token().get())).await;
                pending::<()>().await;
            };
            service.locker.election("leader").run(term).await
        });
    }

    let wait = |_| async {
        sleep(SECOND).await;
        Some(())
    };

    assert_passes(&harness_with_startup(lead, wait).operations(1));
}

#[test]
fn guard_leaked_to_a_task_is_found() {
    let harness = harness(|service| async move {
        let guard = service.locker.lock("log").keep_alive().await.ok()?;
        tokio::spawn(async move {
            let _kept = guard;
            pending::<()>().await;
        });
        Some(())
    });

    assert_summary_contains(
        &expect_report(&harness),
        &["is still on the server", "a task still has it"],
    );
}

#[test]
fn clock_offset_is_reported_and_can_be_bounded() {
    let build_harness = || {
        harness(|service| async move {
            let ahead =
                service.node.wall_clock().now().since(service.node.true_time() + SECOND * 86_400);
            if ahead > TTL / 2 {
                service.node.fail("too early");
            }

            let guard = service.locker.acquire("log").await.ok()?;
            service.append(Some(guard.token().get())).await
        })
    };

    assert_summary_contains(
        &expect_report(&build_harness().faults(0)),
        &["The wall clocks started ", "s apart"],
    );
    assert_passes(&build_harness().clock_offset(SECOND));
}

#[test]
fn write_under_read_lock_or_permit_is_reported() {
    let reader = harness(|service| async move {
        let _guard = service.locker.read("log").await.ok()?;
        service.append(None).await
    });
    assert_summary_contains(
        &expect_report(&reader.faults(0)),
        &["wrote to the store under a read lock on \"log\""],
    );

    let semaphore = harness(|service| async move {
        let _permit = service.locker.semaphore("log", 2).acquire().await.ok()?;
        service.append(None).await
    });
    assert_summary_contains(
        &expect_report(&semaphore.faults(0)),
        &["wrote to the store under a permit on \"log\""],
    );
}

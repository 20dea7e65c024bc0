//! Tests on which leases a report says that an access relies, and what a trace says about them.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::log_service::{
    LogHarness, TTL, assert_says, failure_of, failure_of_programs, harness, harness_with_startup,
    hold_other_key,
};

const SECOND: Duration = Duration::from_secs(1);

#[track_caller]
fn assert_reports(harness: &LogHarness, plan: &str, clients: usize, parts: &[&str]) {
    assert_says(&failure_of(harness, plan, clients).to_string(), parts);
}

#[test]
fn access_is_not_late_if_another_tasks_lease_expired() {
    let harness = harness_with_startup(hold_other_key, |service| async move {
        sleep(TTL * 2).await;
        let _guard = service.locker.acquire("log").await.ok()?;
        service.try_append("write").await
    });

    let listed = "request 1 (`()`), lease 2 on \"log\": `write`";
    assert_reports(&harness, "nothing", 1, &[listed, "`write` for client 1, which holds lease 2:"]);
}

#[test]
fn access_after_its_own_release_borrows_no_lease() {
    let harness = harness_with_startup(hold_other_key, |service| async move {
        service.locker.acquire("log").await.ok()?.finish().await.ok()?;
        service.try_append("write").await
    });

    assert_reports(&harness, "nothing", 1, &["`write` for client 1 without a lease"]);
}

#[test]
fn access_that_never_locks_borrows_a_tasks_lease() {
    let harness = harness_with_startup(hold_other_key, |service| async move {
        sleep(SECOND).await;
        service.try_append("write").await
    });

    assert_reports(&harness, "nothing", 1, &["`write` for client 1, which holds lease 1:"]);
}

#[test]
fn request_borrows_no_lease_of_an_overlapping_request() {
    let harness = harness(|service| async move {
        service.try_append("early").await?;
        let _guard = service.locker.acquire("log").await.ok()?;
        sleep(SECOND * 5).await;
        Some(())
    });

    let failure = failure_of_programs(&harness, "overlap ask 1 after 1s", vec![vec![(), ()]]);
    let report = failure.to_string();
    assert_eq!(report.matches("`early` for client 1 without a lease").count(), 2, "{report}");
}

#[test]
fn task_keeps_a_moved_guard_after_a_nested_lock() {
    let harness = harness(|service| async move {
        let guard = service.locker.acquire("log").await.ok()?;
        let task = tokio::spawn(async move {
            let _guard = guard;
            service.locker.acquire("nested").await.ok()?.finish().await.ok()?;
            service.try_append("write").await
        });
        task.await.ok()?
    });

    assert_reports(&harness, "nothing", 1, &["`write` for client 1, which holds lease 1:"]);
}

#[test]
fn access_does_not_rely_on_a_lease_that_it_replaced() {
    let harness = harness(|service| async move {
        let _expired = service.locker.lock("log").ttl(TTL).await.ok()?;
        sleep(TTL * 2).await;
        let _guard = service.locker.acquire("log").await.ok()?;
        service.try_append("write").await
    });

    assert_reports(&harness, "nothing", 1, &["`write` for client 1, which holds lease 2:"]);
}

#[test]
fn retry_after_a_lost_grant_has_expired_gets_a_new_lease() {
    let harness = harness(|service| async move {
        let _guard = service.locker.lock("log").wait(TTL * 4).await.ok()?;
        service.try_append("write").await
    });

    let plan = "lose reply of acquire 1; partition client 1 for 2 ttl at 1s";
    assert_reports(&harness, plan, 1, &["lease 1 expired", "for client 1, which holds lease 2:"]);
}

#[test]
fn trace_shows_each_renewal_of_keep_alive() {
    let harness = harness(|service| async move {
        let _guard = service.locker.lock("log").keep_alive().await.ok()?;
        sleep(TTL + SECOND * 5).await;
        service.try_append("write").await
    });

    let trace = failure_of(&harness, "nothing", 1).ran.run.trace.to_string();
    assert_eq!(trace.matches("client 1 considers lease 1 valid until ").count(), 4, "{trace}");
}

#[test]
fn release_of_a_cancelled_wait_names_no_ended_lease() {
    let harness = harness(|service| async move {
        let _guard = timeout(SECOND, service.locker.acquire("log")).await.ok()?.ok()?;
        sleep(SECOND * 5).await;
        Some(())
    });

    let trace = failure_of(&harness, "nothing", 2).ran.run.trace.to_string();
    assert!(trace.contains("release of \"log\": there was no lease to release\n"), "{trace}");
    assert!(!trace.contains("had ended"), "{trace}");
}

#[test]
fn trace_shows_a_panic_outside_an_access() {
    async fn fail() -> Option<()> {
        sleep(SECOND).await;
        panic!("wrong");
    }

    for harness in [harness(|_| fail()), harness(|_| async { tokio::spawn(fail()).await.ok()? })] {
        let trace = failure_of(&harness, "nothing", 1).ran.run.trace.to_string();
        let panic = trace.lines().find(|line| line.ends_with(" client 1 panics"));
        assert!(panic.is_some_and(|line| line.starts_with('1')), "{trace}");
    }
}

#[cfg(feature = "redis")]
fn trace_on_redis(harness: LogHarness, plan: &str, clients: usize) -> String {
    let harness = harness.on_redis(leasehold_testkit::harness::SimRedis::one_server());
    failure_of(&harness, plan, clients).ran.run.trace.to_string()
}

/// A simulated Redis is observed from its clients, so the trace lacks the grant that is revoked.
#[cfg(feature = "redis")]
#[test]
fn trace_denies_no_grant_whose_response_is_missing_on_redis() {
    let harness = harness(|service| async move {
        let locker = service.locker;
        locker.acquire("connect").await.ok()?.finish().await.ok()?;
        if service.node.number() == 1 {
            sleep(SECOND * 5).await;
            let _cancelled = timeout(SECOND, locker.acquire("log")).await;
            sleep(SECOND * 10).await;
            return Some(());
        }

        while !locker.is_locked("log").await.ok()? {
            sleep(SECOND / 4).await;
        }
        locker.revoke("log").await.ok().map(drop)
    });

    let trace = trace_on_redis(harness, "delay reply of acquire 2 of client 1 by 2s", 2);
    assert!(trace.contains("revocation of \"log\": done\n"), "{trace}");
    assert!(trace.contains("release of \"log\": there was no lease to release\n"), "{trace}");
}

#[cfg(feature = "redis")]
#[test]
fn trace_calls_no_detached_lease_released_on_redis() {
    let harness = harness(|service| async move {
        let locker = service.locker;
        let handover = locker.acquire("log").await.ok()?.detach().await.ok()?;
        locker.resume(handover).await.ok()?.finish().await.ok()
    });

    let trace = trace_on_redis(harness, "nothing", 1);
    assert!(trace.contains("lease 1 was handed over\n"), "{trace}");
}

#[cfg(feature = "redis")]
#[test]
fn grant_of_another_key_ends_no_lease_on_redis() {
    let harness = harness(|service| async move {
        if service.node.number() == 2 {
            sleep(SECOND * 10).await;
            return service.locker.acquire("other").await.ok()?.finish().await.ok();
        }
        let guard = service.locker.acquire("log").await.ok()?;
        sleep(SECOND * 5).await;
        drop(guard);
        sleep(TTL * 2).await;
        Some(())
    });

    let trace = trace_on_redis(harness, "partition client 1 for 2 ttl at 5s", 2);
    assert!(trace.contains("client 1 releases lease 1\n"), "{trace}");
    assert!(trace.contains("lease 1 expired\n"), "{trace}");
}

//! Faults reach every access, however the work is stopped and however many accesses come before.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::time::Duration;

use leasehold::Lease;
use leasehold_testkit::{
    harness::Case,
    sim::{Choices, FaultPlan},
};

use super::log_service::{LogHarness, TTL, assert_passes, expect_report, harness};

fn fence(lease: &Lease, fenced: bool) -> Option<u64> {
    fenced.then(|| lease.token().get())
}

/// Without its fence the service is caught, and with it it passes.
#[track_caller]
fn needs_its_fence(service: impl Fn(bool) -> LogHarness) {
    let report = expect_report(&service(false));
    assert!(report.starts_with("twice"), "{report}");
    assert_passes(&service(true));
}

/// Appends under `keep_alive().with(…)`, between so many other accesses of the same name.
fn kept_alive(fenced: bool, before: usize, after: usize) -> LogHarness {
    harness(move |it| async move {
        let work = async |lease| {
            let number = it.read(fence(&lease, fenced)).await?;
            it.dummy_accesses("write", before).await;
            it.write("write", number, fence(&lease, fenced)).await?;
            it.dummy_accesses("write", after).await;
            Some(())
        };
        it.locker.lock("log").keep_alive().with(work).await.ok()?
    })
}

#[test]
fn work_that_with_stops_needs_a_fence() {
    needs_its_fence(|fenced| kept_alive(fenced, 0, 0));
    assert_passes(&kept_alive(false, 0, 0).unfenced());
}

#[test]
fn a_write_among_many_needs_a_fence() {
    needs_its_fence(|fenced| kept_alive(fenced, 12, 7));
}

#[test]
fn a_task_that_is_aborted_at_the_loss_needs_a_fence() {
    needs_its_fence(|fenced| {
        harness(move |it| async move {
            let guard = it.locker.lock("log").keep_alive().await.ok()?;
            let token = fence(guard.lease(), fenced);
            let mut task = tokio::spawn(async move { it.append(token).await });
            tokio::select! {
                biased;
                _ = guard.lost() => task.abort(),
                done = &mut task => return done.ok()?,
            }
            None
        })
        .without_cancellations()
    });
}

#[test]
fn a_lease_that_is_longer_than_the_others_needs_a_fence() {
    needs_its_fence(|fenced| {
        harness(move |it| async move {
            let work = async |lease| it.append(fence(&lease, fenced)).await;
            it.locker.lock("log").ttl(TTL * 10).with(work).await.ok()?
        })
    });
}

#[test]
fn an_access_after_long_work_needs_a_fence() {
    let service = |fenced, before_the_lock, under_it| {
        harness(move |it| async move {
            tokio::time::sleep(before_the_lock).await;
            let work = async |lease| {
                tokio::time::sleep(under_it).await;
                it.append(fence(&lease, fenced)).await
            };
            it.locker.lock("log").keep_alive().with(work).await.ok()?
        })
    };
    // One hunt each, since long runs are slow to shrink.
    for (before, under) in [(Duration::ZERO, TTL * 4), (TTL * 4, Duration::ZERO)] {
        let failure = service(false, before, under).hunt(0, 200).failure.expect("it is found");
        assert!(failure.sentence().starts_with("twice"), "{failure}");
    }
    service(true, Duration::ZERO, TTL * 4).check(crate::searches::seeds(20).end);
}

#[test]
fn an_access_with_a_name_of_its_own_needs_a_fence() {
    expect_report(&harness(|it| async move {
        let work = async |_| it.write("commit", it.read(None).await?, None).await;
        it.locker.lock("log").keep_alive().with(work).await.ok()?
    }));
}

#[test]
fn a_fence_on_writes_alone_is_found_after_many_reads() {
    expect_report(&harness(|it| async move {
        let work = async |lease| {
            it.dummy_accesses("read", 9).await;
            it.write("write", it.read(None).await?, fence(&lease, true)).await
        };
        it.locker.lock("log").keep_alive().with(work).await.ok()?
    }));
}

#[test]
fn going_on_without_the_lock_is_found_however_long_the_wait() {
    for wait in [TTL / 3, TTL * 10] {
        let service = harness(move |it| async move {
            let _or_not = it.locker.lock("log").wait(wait).await;
            it.append(None).await
        });
        let report = expect_report(&service.unfenced());
        assert!(report.contains("without a lease"), "{report}");
    }
}

#[test]
fn a_request_is_dropped_after_many_accesses_too() {
    let service = harness(|it| async move {
        let _guard = it.locker.acquire("log").await.ok()?;
        it.dummy_accesses("read", 30).await;
        let late = async move {
            let number = it.read(None).await?;
            tokio::time::sleep(Duration::from_millis(500)).await;
            it.write("write", number, None).await
        };
        tokio::spawn(late).await.ok()?
    });
    let report = expect_report(&service.unfenced());
    assert!(report.contains("its caller disconnects"), "{report}");
}

#[test]
fn a_pause_before_an_access_lets_the_loss_stop_it_and_one_while_it_is_sent_does_not() {
    for (when, is_sent) in [("before", false), ("while sending", true)] {
        let text = format!("pause holder for 2 ttl {when} write 1 of client 1");
        let plan: FaultPlan = text.parse().unwrap();
        assert_eq!(plan.to_string(), text);
        let case =
            Case { seed: 0, plan, choices: Some(Choices::default()), programs: vec![vec![()]] };
        let trace = kept_alive(false, 0, 0).run(&case).run.trace.to_string();
        assert_eq!(trace.contains("60s store executes `write` for client 1"), is_sent, "{trace}");
    }
}

#[test]
fn a_request_that_is_dropped_after_a_time_survives_its_text() {
    let text = "cancel ask 2 of client 1 after 15ms";
    assert_eq!(text.parse::<FaultPlan>().unwrap().to_string(), text);
}

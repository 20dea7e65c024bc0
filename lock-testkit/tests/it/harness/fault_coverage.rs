//! Tests that faults reach every access, however the work is cancelled and however many accesses
//! precede it.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use leasehold::Lease;
use leasehold_testkit::harness::{Case, Choices, FaultPlan};

use super::log_service::{
    LogHarness, Service, TTL, assert_passes, expect_report, harness, harness_with_startup,
};

fn token_if(lease: &Lease, fenced: bool) -> Option<u64> {
    fenced.then(|| lease.token().get())
}

/// Asserts that the service fails without fencing, and passes with it.
#[track_caller]
fn assert_needs_fence(build_harness: impl Fn(bool) -> LogHarness) {
    let report = expect_report(&build_harness(false));
    assert!(report.starts_with("twice"), "{report}");

    assert_passes(&build_harness(true));
}

/// Appends under `keep_alive().with(…)`, with dummy accesses of the same name `before` and `after`
/// the write.
fn kept_alive(fenced: bool, before: usize, after: usize) -> LogHarness {
    harness(move |service| async move {
        let work = async |lease| {
            let number = service.read(token_if(&lease, fenced)).await?;
            service.dummy_accesses("write", before).await;
            service.write("write", number, token_if(&lease, fenced)).await?;
            service.dummy_accesses("write", after).await;
            Some(())
        };
        service.locker.lock("log").keep_alive().with(work).await.ok()?
    })
}

#[test]
fn work_cancelled_by_with_needs_a_fence() {
    assert_needs_fence(|fenced| kept_alive(fenced, 0, 0));
    assert_passes(&kept_alive(false, 0, 0).unfenced());
}

#[test]
fn a_write_among_many_needs_a_fence() {
    assert_needs_fence(|fenced| kept_alive(fenced, 12, 7));
}

#[test]
fn task_aborted_on_lease_loss_needs_a_fence() {
    assert_needs_fence(|fenced| {
        harness(move |service| async move {
            let guard = service.locker.lock("log").keep_alive().await.ok()?;
            let token = token_if(guard.lease(), fenced);
            let mut task = tokio::spawn(async move { service.append(token).await });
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
fn lease_longer_than_harness_ttl_needs_a_fence() {
    assert_needs_fence(|fenced| {
        harness(move |service| async move {
            let work = async |lease| service.append(token_if(&lease, fenced)).await;
            service.locker.lock("log").ttl(TTL * 10).with(work).await.ok()?
        })
    });
}

#[test]
fn an_access_after_long_work_needs_a_fence() {
    let build_harness = |fenced, before_the_lock, under_the_lock| {
        harness(move |service| async move {
            tokio::time::sleep(before_the_lock).await;
            let work = async |lease| {
                tokio::time::sleep(under_the_lock).await;
                service.append(token_if(&lease, fenced)).await
            };
            service.locker.lock("log").keep_alive().with(work).await.ok()?
        })
    };

    // One hunt each, since long runs are slow to shrink.
    for (before, under) in [(Duration::ZERO, TTL * 4), (TTL * 4, Duration::ZERO)] {
        let failure =
            build_harness(false, before, under).hunt(0, 200).failure.expect("the bug is found");
        assert!(failure.sentence().starts_with("twice"), "{failure}");
    }

    build_harness(true, Duration::ZERO, TTL * 4).check(crate::searches::seeds(20).end);
}

#[test]
fn access_with_custom_name_needs_a_fence() {
    expect_report(&harness(|service| async move {
        let work = async |_| service.write("commit", service.read(None).await?, None).await;
        service.locker.lock("log").keep_alive().with(work).await.ok()?
    }));
}

#[test]
fn finds_unfenced_read_after_many_other_reads() {
    expect_report(&harness(|service| async move {
        let work = async |lease| {
            service.dummy_accesses("read", 9).await;
            service.write("write", service.read(None).await?, token_if(&lease, true)).await
        };
        service.locker.lock("log").keep_alive().with(work).await.ok()?
    }));
}

#[test]
fn finds_ignored_lock_error_however_long_the_wait() {
    for wait in [TTL / 3, TTL * 10] {
        let harness = harness(move |service| async move {
            let _result = service.locker.lock("log").wait(wait).await;
            service.append(None).await
        });

        let report = expect_report(&harness.unfenced());
        assert!(report.contains("without a lease"), "{report}");
    }
}

#[test]
fn cancellation_is_injected_after_many_accesses() {
    let harness = harness(|service| async move {
        let _guard = service.locker.acquire("log").await.ok()?;
        service.dummy_accesses("read", 30).await;
        let late = async move {
            let number = service.read(None).await?;
            tokio::time::sleep(Duration::from_millis(500)).await;
            service.write("write", number, None).await
        };
        tokio::spawn(late).await.ok()?
    });

    let report = expect_report(&harness.unfenced());
    assert!(report.contains("its caller disconnects"), "{report}");
}

#[test]
fn second_faults_add_at_most_half_as_many_runs() {
    // The runs of each seed before that of the late access: three in eight stagger their starts.
    for (seed, earlier_runs) in (0..).zip([7, 9, 7, 7, 7, 9, 9, 7]) {
        let runs = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&runs);
        let count_run = move |service: Service| {
            if (service.node.number(), service.node.life()) == (1, 0) {
                counter.fetch_add(1, Ordering::Relaxed);
            }
        };
        let harness = harness_with_startup(count_run, |service| async move {
            let guard = service.locker.acquire("log").await.ok()?;
            service.append(token_if(guard.lease(), true)).await
        });
        assert!(harness.hunt(seed, 1).failure.is_none());

        let runs = runs.load(Ordering::Relaxed);
        assert!(earlier_runs < runs && runs <= earlier_runs * 3 / 2, "seed {seed}: {runs} runs");
    }
}

#[test]
fn lease_loss_stops_access_only_if_paused_before_sending() {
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
fn cancel_after_round_trips_through_plan_text() {
    let text = "cancel ask 2 of client 1 after 15ms";
    assert_eq!(text.parse::<FaultPlan>().unwrap().to_string(), text);
}

//! Tests what the summary of a hang says about a client that has background tasks.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::time::Duration;

use tokio::time::sleep;

use super::log_service::{
    LogHarness, Service, assert_lacks, assert_says, harness, harness_with_startup, summary_of,
};

/// Each client polls under "a" and "b" in two tasks, and its request hangs after a `read`.
fn polling(restarts: bool) -> LogHarness {
    let poll = move |service: Service, key| async move {
        loop {
            let work = async |_lease| {
                for _ in 0..u32::MAX {
                    service.dummy_accesses(&format!("poll-{key}"), 1).await;
                    sleep(Duration::from_secs(20)).await;
                }
            };
            let _lost = service.locker.lock(key).wait_forever().with(work).await;
            if !restarts && key == "b" {
                break;
            }
        }
    };
    let start = move |service: Service| {
        for key in ["a", "b"] {
            tokio::spawn(poll(service.clone(), key));
        }
    };

    harness_with_startup(start, |service| async move {
        service.read(None).await?;
        hang().await
    })
}

async fn hang() -> Option<()> {
    loop {
        sleep(Duration::from_secs(20)).await;
    }
}

#[test]
fn last_access_of_a_hung_request_is_its_own() {
    let summary = summary_of(&polling(true), "nothing", 1);
    assert_says(&summary, &["its last access was `read` at 0ns."]);
}

#[test]
fn hang_names_every_key_that_the_tasks_hold_or_await() {
    let summary = summary_of(&polling(true), "start client 2 at 1s", 2);
    assert_says(
        &summary,
        &[
            "Tasks of that client hold \"a\", \"b\".",
            "Tasks of that client are waiting for \"a\" (held by client 1), \"b\" (held by client 1).",
        ],
    );
    assert_lacks(&summary, &["no holder"]);
}

#[test]
fn hang_names_a_key_that_has_no_holder_or_waiter_any_more() {
    const PLAN: &str = "only 1 clients; pause client 1 for 2 ttl at 1s";

    let summary = summary_of(&polling(false), PLAN, 1);
    assert_says(
        &summary,
        &[
            "\n\"b\" has had no holder since client 1's lease on it expired at 30",
            "and nobody is waiting for it. Client 1 kept running, but never requested it again.",
        ],
    );
    assert_lacks(&summary, &["\"a\" has had no holder"]);

    assert_lacks(&summary_of(&polling(true), PLAN, 1), &["no holder"]);
}

#[test]
fn hang_names_a_released_key_unless_a_job_or_timer_takes_it_again() {
    let start = |service: Service| {
        let locker = service.locker;
        let job = locker.job("report", Duration::from_mins(20));
        tokio::spawn(job.run(async |_start, _lease| Ok::<_, String>(())));
        tokio::spawn(async move {
            drop(locker.acquire("once").await);
            loop {
                drop(locker.acquire("periodic").await);
                sleep(Duration::from_mins(10)).await;
            }
        });
    };

    let summary = summary_of(&harness_with_startup(start, |_| hang()), "nothing", 1);
    assert_says(&summary, &["\"once\" has had no holder"]);
    assert_lacks(&summary, &["\"report\"", "\"periodic\"", "after a loss"]);
}

#[test]
fn hung_client_does_not_hold_a_lease_that_it_has_detached() {
    let harness = harness(|service| async move {
        let request = service.locker.lock("log").ttl(Duration::from_hours(1)).wait_forever();
        let _handover = request.await.ok()?.detach().await.ok()?;
        hang().await
    });

    let summary = summary_of(&harness, "start client 2 at 1s", 2);
    assert_says(&summary, &["Client 1 has detached a lease on \"log\", which nobody has resumed."]);
    assert_lacks(&summary, &["It holds", "has held"]);
}

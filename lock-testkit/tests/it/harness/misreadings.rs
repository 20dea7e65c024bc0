//! Tests the sentences of a summary that could suggest something which did not happen.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{future::pending, time::Duration};

use tokio::time::{sleep, timeout};

use super::log_service::{
    Service, TTL, assert_lacks, assert_says, failure_of_programs, harness, harness_with_startup,
    hold_other_key, summary_in, summary_of,
};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn missing_lease_cites_no_lease_of_another_request() {
    let harness = harness(|service| async move {
        if service.node.number() == 1 && service.node.true_time().as_nanos() > 0 {
            sleep(SECOND * 5).await;
            return service.read(None).await.map(drop);
        }
        let _guard = service.locker.acquire("log").await.ok()?;
        sleep(SECOND).await;
        service.try_append("write").await
    });

    let failure =
        failure_of_programs(&harness, "start client 2 at 1s", vec![vec![(); 2], vec![()]]);
    assert_says(&summary_in(&failure), &["Client 1 sent `read` without a lease.\n"]);
}

#[test]
fn missing_lease_names_a_holder_only_while_it_holds_the_key() {
    let harness = harness(|service| async move {
        let guard = service.locker.acquire("log").await.ok()?;
        let number = service.read(None).await?;
        if service.node.number() == 1 {
            drop(guard);
        }
        sleep(SECOND * 2).await;
        service.write("write", number, None).await
    });

    let held = summary_of(&harness, "start client 2 at 1s", 2);
    assert_says(&held, &["was released. Client 2 held \"log\" when the store executed it."]);

    let ended = summary_of(&harness, "start client 2 at 1s; delay request of write by 9s", 2);
    assert_says(&ended, &["was released. Client 2 held \"log\" in the meantime, until 3"]);
    assert_lacks(&ended, &["when the store executed it"]);
}

#[test]
fn first_of_equal_unlocked_accesses_is_described() {
    let harness = harness(|service| async move {
        service.try_append("first").await;
        service.try_append("second").await;
        service.try_append("third").await
    });

    assert_says(&summary_of(&harness, "nothing", 1), &["sent `first` without a lease"]);
}

#[test]
fn cancelled_wait_is_no_lost_lease() {
    let harness = harness(|service| async move {
        let _guard = timeout(SECOND, service.locker.acquire("log")).await.ok()?.ok()?;
        sleep(SECOND * 5).await;
        Some(())
    });

    let summary = summary_of(&harness, "start client 2 at 1s", 2);
    assert_says(
        &summary,
        &["client 2, acquire of \"log\" (exclusive): the client stopped waiting"],
    );
    assert_lacks(&summary, &["no response", "client 2, release"]);
}

#[test]
fn wait_that_the_end_of_the_run_cancels_is_omitted() {
    let lead = |service: Service| {
        let term = async |_lease| pending::<()>().await;
        tokio::spawn(async move { service.locker.election("leader").run(term).await });
    };
    let harness = harness_with_startup(lead, |_| async {
        sleep(SECOND * 2).await;
        Some(())
    });

    let summary = summary_of(&harness, "start client 2 at 1s", 2);
    assert_says(&summary, &["to client 1, acquire of \"leader\" (exclusive): granted"]);
    assert_lacks(&summary, &["to client 2"]);
}

#[test]
fn name_with_several_source_lines_is_shown_with_its_line() {
    const LATE: u32 = line!() + 3;
    let harness = harness(|service| async move {
        let guard = service.locker.acquire("log").await.ok()?;
        service.log.access("write", |_| ()).await;
        drop(guard);
        let _guard = service.locker.acquire("log").await.ok()?;
        service.log.access("write", |log| assert_eq!(log.len(), 1)).await;
        Some(())
    });

    let panicked = LATE + 3;
    assert_says(
        &summary_of(&harness, "pause holder for 2 ttl before write", 1),
        &[
            &format!("when it was about to send `write` (line {LATE})."),
            &format!("Client 1's `write` (line {LATE}) reached the store "),
            &format!("Client 1's `write` (line {panicked}) panicked when the store executed it"),
            ". It was sent under lease 2 on \"log\", which was still valid.",
            &format!(": `write` (line {LATE}; after the lease had ended)\n"),
            &format!(": `write` (line {panicked}; panicked)\n"),
        ],
    );
}

#[test]
fn reaction_to_an_error_says_where_the_lease_changes() {
    let harness = harness(|service| async move {
        loop {
            let guard = service.locker.acquire("log").await.ok()?;
            service.read(None).await?;
            let written = service.try_append("write").await;
            guard.finish().await.ok()?;
            if written.is_some() {
                return service.try_append("notify").await;
            }
        }
    });

    assert_says(
        &summary_of(&harness, "lose request of write", 1),
        &["went on with `read`, `write` under a new lease, then `notify` with no lease."],
    );
}

#[test]
fn first_access_is_marked_if_it_changes_the_data() {
    let harness = harness(|service| async move { service.try_append("write").await });

    assert_says(&summary_of(&harness, "nothing", 1), &["no lease: `write`*\n"]);
}

#[test]
fn keep_alive_is_advised_only_for_a_lease_that_was_not_renewed() {
    let outlasting = |is_renewed| {
        harness(move |service| async move {
            let request = service.locker.lock("log");
            let request = if is_renewed { request.max_lifetime(TTL) } else { request.ttl(TTL) };
            let _guard = request.await.ok()?;
            sleep(TTL * 3).await;
            service.try_append("write").await
        })
    };

    let fixed = summary_of(&outlasting(false), "nothing", 1);
    assert_says(&fixed, &["which was never renewed", "add `keep_alive()`"]);

    let limited = summary_of(&outlasting(true), "nothing", 1);
    assert_says(&limited, &["`max_lifetime`"]);
    assert_lacks(&limited, &["keep_alive"]);
}

#[test]
fn stopping_is_advised_only_for_work_that_went_on_after_the_loss() {
    const ADVICE: &str = "Stop the work when its lease is lost";
    let harness = harness(|service| async move {
        let _guard = service.locker.lock("log").wait_forever().await.ok()?;
        let number = service.read(None).await?;
        if service.node.number() == 1 {
            sleep(SECOND * 35).await;
        }
        service.write("write", number, None).await
    });

    let went_on = "start client 2 at 1s; partition client 1 for 2 ttl at 1s";
    assert_says(&summary_of(&harness, went_on, 2), &[ADVICE]);

    // The renewal at 10 s is the last, so the lease expires while the write is on its way.
    let in_flight = "start client 2 at 1s; partition client 1 for 2 ttl at 11s; \
        delay request of write by 0.3 ttl";
    let summary = summary_of(&harness, in_flight, 2);
    assert_says(&summary, &["Client 2 had been granted \"log\" by then."]);
    assert_lacks(&summary, &[ADVICE]);
}

#[test]
fn common_key_is_advised_only_if_nothing_else_explains_the_failure() {
    const ADVICE: &str = "they must lock the same key";
    let own_keys = |writes| {
        harness(move |service| async move {
            let guard =
                service.locker.acquire(format!("log{}", service.node.number())).await.ok()?;
            service.read(None).await?;
            sleep(SECOND * 2).await;
            if writes {
                return service.try_append("write").await;
            }
            service.read(None).await?;
            drop(guard);

            sleep(SECOND * 5).await;
            let _guard = service.locker.acquire("log").await.ok()?;
            service.try_append("write").await
        })
    };

    assert_says(&summary_of(&own_keys(true), "start client 2 at 1s", 2), &[ADVICE]);
    assert_lacks(&summary_of(&own_keys(false), "start client 2 at 1s", 2), &[ADVICE]);
    for fault in ["pause holder for 2 ttl before write", "lose reply of write"] {
        let plan = format!("start client 2 at 1s; {fault}");
        assert_lacks(&summary_of(&own_keys(true), &plan, 2), &[ADVICE]);
    }
}

#[test]
fn clients_that_write_under_one_key_get_no_advice_about_keys() {
    let harness = harness(|service| async move {
        let own = service.locker.acquire(format!("draft{}", service.node.number())).await.ok()?;
        service.read(None).await?;
        sleep(SECOND * 2).await;

        let log = service.locker.acquire("log").await.ok()?;
        service.try_append("write").await;
        drop((log, own));
        Some(())
    });

    let summary = summary_of(&harness, "start client 2 at 1s", 2);
    assert_says(&summary, &["Every access reached the store while its client held a valid lease."]);
    assert_lacks(&summary, &["they must lock the same key"]);
}

#[test]
fn lease_of_another_task_is_not_called_the_requests_own() {
    let writing_after = |delay| {
        harness_with_startup(hold_other_key, move |service| async move {
            sleep(delay).await;
            service.try_append("write").await
        })
    };

    assert_says(
        &summary_of(&writing_after(SECOND), "nothing", 1),
        &["But for `write`, only another task", "task 1's lease 1 on \"other\": `write`*"],
    );
    assert_says(
        &summary_of(&writing_after(TTL * 2), "nothing", 1),
        &["Task 1 had acquired the lease, so this matters only if the access relied on it."],
    );
}

#[test]
fn key_that_a_task_lost_for_good_is_named_without_a_hang() {
    let lasting = |time| {
        harness_with_startup(hold_other_key, move |_| async move {
            sleep(time).await;
            Some(())
        })
    };

    assert_says(&summary_of(&lasting(TTL * 5), "nothing", 1), &["\"other\" has had no holder"]);
    assert_lacks(&summary_of(&lasting(TTL + SECOND), "nothing", 1), &["no holder"]);
}

#[test]
fn log_message_is_escaped() {
    let harness = harness(|service| async move {
        service.node.say("\u{1b}[31m\n");
        Some(())
    });

    let report = failure_of_programs(&harness, "nothing", vec![vec![()]]).to_string();
    assert_says(&report, &[r"client 1: \u{1b}[31m\n"]);
}

#[test]
fn regained_key_cites_no_access_that_came_after_it() {
    let harness = harness(|service| async move {
        let accesses: &[_] = match service.node.number() {
            1 => &[("load", 0, 2), ("list", 0, 0)],
            _ => &[("peek", 5, 0)],
        };
        for (name, before, after) in accesses {
            let guard = service.locker.read("log").await.ok()?;
            sleep(SECOND * *before).await;
            service.dummy_accesses(name, 1).await;
            guard.finish().await.ok()?;
            sleep(SECOND * *after).await;
        }
        Some(())
    });

    let summary = summary_of(&harness, "start client 2 at 1s", 2);
    assert_says(&summary, &["lease 3 on \"log\": `list`"]);
    assert_lacks(&summary, &["after the store had executed client 2's `peek`"]);
}

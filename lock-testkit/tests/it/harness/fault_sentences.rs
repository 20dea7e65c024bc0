//! Tests the sentence with which a report describes each kind of fault.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::time::Duration;

use tokio::time::sleep;

use super::log_service::{LogHarness, harness, summary_of};

/// Reads, works for a second, tries to write up to three times, and notifies in any case.
fn retrying() -> LogHarness {
    harness(|service| async move {
        let _guard = service.locker.lock("log").without_keep_alive().await.ok()?;
        service.read(None).await?;
        sleep(Duration::from_secs(1)).await;
        for _attempt in 0..3 {
            if service.try_append("write").await.is_some() {
                break;
            }
        }
        service.dummy_accesses("notify", 1).await;
        Some(())
    })
}

/// Asserts that the summary under each plan begins with this text, in which `…` stands for a time.
#[track_caller]
fn assert_openings(harness: &LogHarness, cases: &[(&str, &str)]) {
    for (plan, opening) in cases {
        let summary = summary_of(harness, plan, 1);
        let mut rest = summary.as_str();
        for (place, part) in opening.split('…').enumerate() {
            if place > 0 {
                rest = rest.trim_start_matches(|next: char| next.is_ascii_digit() || next == '.');
                rest = rest.trim_start_matches(['n', 'µ', 'm', 's']);
            }
            rest = rest.strip_prefix(part).unwrap_or_else(|| panic!("{plan}: {part:?}\n{summary}"));
        }
    }
}

#[test]
fn store_fault_names_its_access_and_what_followed() {
    let cases = [
        (
            "lose request of write",
            "Client 1's `write` was lost on its way at …, so the store never executed it. The \
             request got an error at …, and went on with `write`, `notify`.\n",
        ),
        (
            "lose request of write 1; lose request of write 2; lose request of write 3",
            "Client 1's `write` was lost on its way 3 times in a row, from … to …, so the store \
             executed none of those. The request got an error at …, and went on with `notify`.\n",
        ),
        (
            "lose reply of write",
            "Client 1's `write` was executed by the store at …, but the response was lost. The \
             request got an error at …, and went on with `write`, `notify`. A retry is safe only if \
             the access is idempotent.\n",
        ),
        (
            "lose reply of write; lose request of write",
            "The fault `lose reply of write 1` had no effect, because client 1's `write` had no \
             such message.\nClient 1's `write` was lost on its way at",
        ),
        (
            "delay request of write by 2 ttl",
            "Client 1's `write` was delayed by 2 ttl on its way: it was sent at …, and the store \
             executed it at …. Its `write` arrived after its lease had ended, and changed the data.\n",
        ),
        (
            "delay reply of write by 2s",
            "Client 1's `write` was executed by the store at …, but the response was delayed by 2s.\n",
        ),
    ];
    assert_openings(&retrying(), &cases);
}

#[test]
fn concurrent_access_is_no_reaction_to_an_error() {
    let harness = harness(|service| async move {
        futures::join!(service.try_append("write"), service.try_append("write"));
        Some(())
    });

    let opening = "Client 1's `write` was executed by the store at …, but the response was lost. \
        The request got an error at …, and made no further access.\n";
    assert_openings(&harness, &[("lose reply of write", opening)]);
}

#[test]
fn client_fault_says_how_far_the_client_had_come() {
    let cases = [
        (
            "pause holder for 2 ttl before write",
            "Client 1 was paused for 60s at …, when it was about to send `write`. Its lease on \
             \"log\" expired meanwhile. Its `write` arrived after its lease had ended, and changed \
             the data.\n",
        ),
        (
            "pause holder for 1s while sending write",
            "Client 1 was paused for 1s at …, while it was sending `write`.\n",
        ),
        (
            "partition holder for 100ms at 500ms",
            "Client 1 was cut off from the lock server for 100ms at 500ms, between its `read` and its \
             `write`.\n",
        ),
        (
            "partition holder for 9s at 500ms",
            "Client 1 was cut off from the lock server for … (until fault injection ended) at 500ms",
        ),
        (
            "crash holder before write",
            "Client 1 crashed at …, when it was about to send `write`. The store never executed \
             that `write`. Before that, it had executed `read` for the same request. The client stayed \
             down.\n",
        ),
        (
            "crash all clients for 1s while sending write",
            "Client 1 crashed at …, while it was sending `write`. The store executed `write`, but \
             nobody received the response. Before that, it had executed `read` for the same \
             request. The client lost what it had in memory, and restarted at ….\n",
        ),
        (
            "shut down holder within 5s at 500ms",
            "Client 1 began to shut down at 500ms, between its `read` and its `write`.\nOnce a shutdown \
             has begun",
        ),
        (
            "unconfirm holder at 500ms",
            "Client 1 was told at 500ms that its lease on \"log\" is unconfirmed, between its \
             `read` and its `write`.",
        ),
        (
            "cancel ask after 500ms",
            "A request to client 1 was cancelled at …, after its `read`, as when its caller \
             disconnects. The request made no further access. The process kept running.\n",
        ),
        ("cancel ask after 9s", "The fault `cancel ask 1 after 9s` cancelled no request.\n"),
        ("only 1 clients", "Only client 1 was started.\n"),
    ];
    assert_openings(&retrying(), &cases);
}

#[test]
fn lock_and_clock_faults_name_the_holder() {
    const HOLDER: &str =
        " Client 1 had a lease on \"log\" then, between its `read` and its `write`.";

    for (fault, opening) in [
        ("pause server for 1s", "The lock server was paused for 1s"),
        ("partition server for 1s", "Every client was cut off from the lock server for 1s"),
        ("restart server with data for 1s", "The lock server went down for 1s and kept its data"),
        (
            "restart server without data for 1s",
            "The lock server went down for 1s and lost its data",
        ),
        (
            "failover server losing 2 operations for 1s",
            "The lock server went down for 1s, for a failover that loses up to 2 of its last writes,",
        ),
        (
            "step clock of server by 1s",
            "The wall clock of the lock server was stepped forward by 1s",
        ),
        ("step clock of client 2 by -1s", "The wall clock of client 2 was stepped back by 1s"),
        ("skew clock of holder by -50 ppm", "The clock of client 1 began to run 50 ppm slow"),
    ] {
        let plan = format!("start client 2 at 60s; {fault} at 500ms");
        let summary = summary_of(&retrying(), &plan, 2);
        assert!(summary.starts_with(&format!("{opening} at 500ms.{HOLDER}")), "{summary}");
    }

    let delayed_grant = "Client 1's acquire of \"log\" (exclusive) was hit by the fault `delay reply of \
        acquire 1 by 1s` at 0ns.\n";
    assert_openings(&retrying(), &[("delay reply of acquire by 1s", delayed_grant)]);
}

#[test]
fn fault_names_the_key_that_its_victim_awaited() {
    let summary = summary_of(&retrying(), "start client 2 at 100ms; crash all clients at 500ms", 2);
    let sentence = "\nClient 2 crashed at 500ms. The client was waiting for \"log\" then.";
    assert!(summary.contains(sentence) && !summary.contains("Client 3"), "{summary}");
}

#[cfg(feature = "redis")]
#[test]
fn redis_faults_have_sentences() {
    let cases = [
        (
            "freeze server for 1s before write",
            "The Redis fault `freeze server for 1s before write 1` was injected at …. Client 1 had a \
             lease on \"log\" then, when it was about to send `write`.\n",
        ),
        (
            "partition holder for 1ms before read",
            "Client 1 was cut off from the lock server for 1ms at …, when it was about to send `read`.\n",
        ),
        (
            "partition holder for 1ms after grant",
            "The holder was cut off from the lock server for 1ms",
        ),
        (
            "block holder for 1s before write",
            "Client 1 had its own tasks blocked for 1s at …, when it was about to send `write`.\n",
        ),
    ];
    let redis = leasehold_testkit::harness::SimRedis::one_server();
    assert_openings(&retrying().on_redis(redis), &cases);
}

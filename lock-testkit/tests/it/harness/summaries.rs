//! Tests that a report's summary says only what is true, and begins with what matters.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{future::pending, time::Duration};

use tokio::time::{sleep, timeout};

use super::log_service::{
    LogHarness, Service, failure_of, failure_of_programs, harness, harness_with_startup, summary_of,
};

const SECOND: Duration = Duration::from_secs(1);

/// Client 2 gets the lock and writes while client 1 is paused.
const LATE_WRITE: &str = "start client 2 at 40s; pause holder for 2 ttl before write";

fn lead(service: Service) {
    tokio::spawn(async move {
        let term = async |_lease| service.try_append("sync").await;
        service.locker.election("leader").run(term).await
    });
}

#[test]
fn access_whose_assertion_fails_is_shown_with_its_line() {
    const LINE: u32 = line!() + 6;
    let harness = harness(|service| async move {
        let _guard = service.locker.acquire("log").await.ok()?;
        for name in 0..12 {
            service.dummy_accesses(&format!("step{name}"), 1).await;
        }
        service.log.access("check", |log| assert_eq!(log.len(), 1)).await;
        Some(())
    });

    for plan in ["nothing", "delay request of check by 1s"] {
        let failure = failure_of(&harness, plan, 1);
        let report = failure.to_string();
        let source = format!("{}:{LINE}", file!());
        for part in [
            "\nClient 1's `check` panicked when the store executed it at ",
            &format!("\n  `check` at {source}\n"),
            &format!("`check` for client 1, which holds lease 1: the access panics ({source})"),
        ] {
            assert!(report.contains(part), "{part:?} is missing from\n{report}");
        }

        assert!(
            !report.contains("stopped waiting") && !report.contains("stops waiting"),
            "{report}"
        );
        assert!(failure.html().contains("which holds lease 1: the access panics<small>"));
    }
}

#[test]
fn client_stops_waiting_only_if_it_gave_up() {
    let harness = harness(|service| async move {
        let _guard = service.locker.acquire("log").await.ok()?;
        timeout(SECOND * 2, service.try_append("write")).await.ok()?
    });

    let gave_up = summary_of(&harness, "delay reply of write by 3s", 1);
    assert_eq!(gave_up.matches("stopped waiting").count(), 1, "{gave_up}");

    for plan in ["delay reply of write by 1s", "delay reply of write by 3s; crash client 1 at 1s"] {
        let summary = summary_of(&harness, plan, 1);
        assert!(!summary.contains("stopped waiting"), "{summary}");
    }

    // The end of the run drops the leader's task.
    let leader = harness_with_startup(lead, |_| async {
        sleep(SECOND).await;
        Some(())
    });
    let summary = summary_of(&leader, "delay reply of sync by 20s", 1);
    assert!(!summary.contains("stopped waiting"), "{summary}");
}

#[test]
fn lost_request_has_its_source_line() {
    let harness = harness(|service| async move { service.try_append("write").await });

    let summary = summary_of(&harness, "lose request of write", 1);
    assert!(summary.contains("Source lines of the accesses:\n  `write` at "), "{summary}");
}

fn appending(is_fenced: bool) -> LogHarness {
    harness(move |service| async move {
        let guard = service.locker.acquire("log").await.ok()?;
        service.append(is_fenced.then(|| guard.token().get())).await
    })
}

#[test]
fn fencing_is_advised_only_for_a_write_that_got_through() {
    let accepted = summary_of(&appending(false), LATE_WRITE, 2);
    assert!(accepted.contains("Check the fencing token"), "{accepted}");

    let rejected = summary_of(&appending(true), LATE_WRITE, 2);
    assert!(rejected.contains("The data looked the same afterwards."), "{rejected}");
    assert!(!rejected.contains("fencing token") && !rejected.contains("unfenced"), "{rejected}");

    let unrivalled = summary_of(&appending(true), "pause holder for 2 ttl before write", 1);
    assert!(unrivalled.contains("No client had received a later lease on \"log\""), "{unrivalled}");
    assert!(!unrivalled.contains("fencing token"), "{unrivalled}");
}

#[test]
fn faults_precede_an_access_that_needs_no_lock() {
    let harness = harness(|service| async move {
        service.try_append("enqueue").await?;
        let guard = service.locker.acquire("log").await.ok()?;
        while service.try_append("write").await.is_none() {}
        drop(guard);
        service.try_append("notify").await
    });

    let summary = summary_of(&harness, "start client 2 at 1s; lose reply of write", 2);
    assert!(summary.starts_with("Client 1's `write` was executed by the store"), "{summary}");
    assert!(summary.contains("matters only if the access needs the lock"), "{summary}");
}

/// Two accesses that need no lock, between which those of other clients can come.
async fn log_in(service: &Service) {
    service.dummy_accesses("auth", 1).await;
    sleep(SECOND).await;
    service.log.access("audit", |log| log.visits += 1).await;
}

#[test]
fn failed_lease_precedes_an_access_that_needs_no_lock() {
    let exclusive = harness(|service| async move {
        log_in(&service).await;
        let _guard = service.locker.lock("log").wait(SECOND * 60).await.ok()?;
        service.append(None).await
    });
    let read_lock = harness(|service| async move {
        log_in(&service).await;
        let _guard = service.locker.read("log").await.ok()?;
        service.append(None).await
    });
    let other_key = harness(|service| async move {
        log_in(&service).await;
        let _guard = service.locker.acquire(format!("log{}", service.node.number())).await.ok()?;
        service.append(None).await
    });

    for (harness, length, cause) in [
        (&exclusive, "2 ttl", "after its lease on \"log\" expired"),
        (&read_lock, "9s", "under a read lock"),
        (&other_key, "9s", "they must lock the same key"),
    ] {
        let plan = format!("start client 2 at 500ms; pause holder for {length} before write");
        let summary = summary_of(harness, &plan, 2);
        let (opening, _) = summary.split_once("without a lease").unwrap();
        assert!(opening.contains(cause), "{summary}");
    }
}

#[test]
fn faults_precede_a_notification_of_the_first_write() {
    let harness = harness(|service| async move {
        let guard = service.locker.acquire("log").await.ok()?;
        service.try_append("write").await?;
        drop(guard);
        service.try_append("notify").await
    });

    let plan = "start client 2 at 1s; delay request of notify by 9s; crash client 1 at 2s";
    let summary = summary_of(&harness, plan, 2);
    assert!(summary.starts_with("Client 1's `notify` was delayed"), "{summary}");
}

#[test]
fn lease_of_another_request_suggests_no_missing_guard() {
    let harness = harness(|service| async move {
        service.dummy_accesses("auth", 1).await;
        sleep(SECOND).await;
        let _guard = service.locker.acquire("log").await.ok()?;
        service.try_append("write").await
    });

    let plan = "start client 2 at 500ms; overlap ask after 2s; lose reply of write";
    let report = failure_of_programs(&harness, plan, vec![vec![(), ()], vec![()]]).to_string();
    assert!(report.contains("\n\nClient 1's `write` was executed by the store"), "{report}");
}

#[test]
fn missing_or_dropped_guard_precedes_the_faults() {
    let no_lock = harness(|service| async move { service.append(None).await });
    let dropped_early = harness(|service| async move {
        let guard = service.locker.acquire("log").await.ok()?;
        let number = service.read(None).await?;
        drop(guard);
        let _ignored = service.log.try_access("ping", |_| ()).await;
        service.write("write", number, None).await
    });
    let read_too_early = harness(|service| async move {
        let number = service.read(None).await?;
        let _guard = service.locker.acquire("log").await.ok()?;
        service.write("write", number, None).await
    });
    let left_to_a_task = harness(|service| async move {
        let guard = service.locker.acquire("log").await.ok()?;
        let number = service.read(None).await?;
        drop(guard);
        tokio::spawn(async move { service.write("write", number, None).await }).await.ok()?
    });
    let error_ignored = harness(|service| async move {
        let _result = service.locker.lock("log").wait(SECOND).await;
        service.append(None).await
    });

    for (harness, faults, access) in [
        (&no_lock, "pause holder for 9s before write", "write"),
        (&dropped_early, "delay request of write by 9s", "write"),
        (&dropped_early, "lose request of ping", "write"),
        (&left_to_a_task, "pause holder for 9s before write", "write"),
        (&read_too_early, "delay reply of read by 9s", "read"),
        (&error_ignored, "partition client 2 for 20s; delay reply of read by 20s", "write"),
    ] {
        let summary = summary_of(harness, &format!("start client 2 at 1s; {faults}"), 2);
        let (_, opening) = summary.split_at("Client 1".len());
        assert!(opening.starts_with(&format!(" sent `{access}` without a lease")), "{summary}");
    }
}

/// The handler without a guard shares no line of code with the other one.
#[test]
fn guard_missing_from_one_handler_precedes_the_faults() {
    let harness = harness(|service| async move {
        if service.node.number() == 1 {
            let _guard = service.locker.acquire("log").await.ok()?;
            return service.append(None).await;
        }
        let number = service.log.access("count", |log| log.len()).await;
        service.write("import", number, None).await
    });

    for plan in [
        "start client 2 at 1s; pause holder for 9s before write",
        "start client 1 at 1s; pause holder for 9s before import",
    ] {
        let summary = summary_of(&harness, plan, 2);
        assert!(summary.starts_with("Client 2 sent `import` without a lease"), "{summary}");
    }

    let summary =
        summary_of(&harness, "start client 2 at 20s; pause holder for 9s before write", 2);
    assert!(summary.starts_with("Client 1 was paused"), "{summary}");
}

#[test]
fn accesses_are_listed_by_request_and_lease() {
    let summary = summary_of(&appending(true), LATE_WRITE, 2);
    let list = "\n  client 1, request 1 (`()`), lease 1 on \"log\": `read`*\
        \n  client 2, request 1 (`()`), lease 2 on \"log\": `read`*, `write`*\
        \n  client 1, request 1 (`()`), lease 1 on \"log\": `write` (after the lease had ended)\n";
    assert!(summary.contains(list), "{summary}");
}

#[test]
fn unexecuted_access_is_listed_under_its_own_lease() {
    let harness = harness(|service| async move {
        service.try_append("enqueue").await;
        let _guard = service.locker.acquire("log").await.ok()?;
        service.try_append("write").await
    });

    for (plan, line) in [
        ("lose request of write", "lease 1 on \"log\": `write` (lost, not executed)\n"),
        ("crash holder before write", "lease 1 on \"log\": `write` (never sent)\n"),
        ("lose request of enqueue", "no lease: `enqueue` (lost, not executed)\n"),
    ] {
        let summary = summary_of(&harness, plan, 1);
        assert!(summary.contains(line), "{summary}");
    }
}

#[test]
fn count_of_unlocked_accesses_includes_lost_ones() {
    let harness = harness(|service| async move {
        for name in ["enqueue", "write", "notify"] {
            service.try_append(name).await;
        }
        Some(())
    });

    let summary = summary_of(&harness, "lose request of write", 1);
    let count = "3 accesses were sent without a lease: `enqueue`, `write`, `notify`.";
    assert!(summary.contains(count), "{summary}");
}

#[test]
fn long_list_of_accesses_keeps_what_went_wrong() {
    let harness = harness(|service| async move {
        for step in 0..100 {
            service.try_append(&format!("step{step}")).await;
        }
        Some(())
    });

    let summary = summary_of(&harness, "lose request of step50", 1);
    let line = summary.lines().find(|line| line.starts_with("  client 1")).unwrap();
    assert!(line.contains("`step49`*, `step50` (lost, not executed), `step51`*"), "{line}");
    assert!(line.contains('…') && line.matches("step").count() < 20, "{line}");
}

#[test]
fn unconfirmed_lease_lists_only_the_later_accesses() {
    let harness = harness(|service| async move {
        let guard = service.locker.acquire("log").await.ok()?;
        service.read(None).await?;
        guard.lost().await;
        service.try_append("write").await
    });

    let summary = summary_of(&harness, "unconfirm holder before read", 1);
    assert!(summary.contains("After that, the store executed its `write`."), "{summary}");
    assert!(!summary.contains("valid lease"), "{summary}");
}

#[test]
fn lease_is_not_called_valid_if_the_servers_clock_has_jumped_ahead() {
    let harness = harness(|service| async move {
        let _guard = service.locker.acquire("log").await.ok()?;
        service.try_append("write").await
    });

    for (step, is_valid) in [("2 ttl", false), ("-2 ttl", true)] {
        let plan = format!("step clock of server by {step} before write");
        let summary = summary_of(&harness, &plan, 1);
        assert_eq!(summary.contains("valid lease"), is_valid, "{summary}");
    }
}

#[test]
fn hang_begins_with_the_access_that_never_returned() {
    let harness = harness_with_startup(lead, |_| async {
        loop {
            sleep(SECOND * 20).await;
        }
    });

    let summary = summary_of(&harness, "start client 2 at 1s; delay reply of sync by 1000 ttl", 2);
    let (first, rest) = summary.split_once('\n').unwrap();
    let ending = "The task was still waiting for it at the end of the run, and the client held \
        \"leader\" all that time.";
    assert!(first.starts_with("Client 1's `sync` ") && first.ends_with(ending), "{summary}");
    assert!(rest.contains("A task of that client has been waiting for \"leader\""), "{summary}");
}

#[test]
fn hang_is_blamed_on_what_the_request_awaits() {
    let summary = summary_of(&appending(true), "delay reply of read by 1000 ttl", 1);
    assert!(summary.contains("It is waiting for the response to its `read`."), "{summary}");

    let gives_up = harness(|service| async move {
        let _guard = service.locker.lock("log").keep_alive().await.ok()?;
        for _attempt in 0..2 {
            service.locker.try_acquire("log").await.ok()?;
        }
        pending().await
    });
    let summary = summary_of(&gives_up, "nothing", 1);
    assert!(summary.contains("It is waiting in its own code"), "{summary}");
}

//! Tests that the text report of a busy service is short, and omits nothing that matters.

use leasehold::{
    FencingToken, LeaseId,
    fenced::{Fence, FenceGate},
};

use super::{
    log_service::{failure_of, harness},
    partition_worker::busy_failure,
};

/// Whether this is a line of a trace with a time between these seconds.
fn is_between(line: &str, from: f64, to: f64) -> bool {
    let seconds = line.trim_start().split_once("s ").and_then(|(time, _)| time.parse().ok());
    seconds.is_some_and(|seconds| (from..to).contains(&seconds))
}

#[test]
fn trace_of_a_busy_worker_folds_polls_but_no_commit() {
    let failure = busy_failure();
    let report = failure.to_string();
    let complete = failure.ran.run.trace.to_string();

    let commits = |text: &str| text.matches("store executes `commit`").count();
    assert_eq!(commits(&report), commits(&complete));
    assert!(report.len() * 4 < complete.len(), "{report}");

    // No request comes in this time, in which the tasks only poll, renew and wait.
    let idle = |text: &str| text.lines().filter(|line| is_between(line, 160.0, 260.0)).count();
    assert!(idle(&complete) > 200 && idle(&report) < 5, "{report}");
}

#[test]
fn store_is_shown_only_when_it_changes() {
    let harness = harness(|service| async move {
        service.append(None).await?;
        service.dummy_accesses("peek", 1).await;
        Some(())
    });

    let failure = failure_of(&harness, "nothing", 1);
    for report in [failure.to_string(), failure.html()] {
        assert!(report.contains("`write` for client 1 without a lease: Log { numbers: [0],"));
        assert!(!report.contains("`peek` for client 1 without a lease: "), "{report}");
    }
}

#[test]
fn long_store_is_shown_only_around_its_change() {
    let harness = harness(|service| async move {
        for _ in 0..100 {
            service.append(None).await?;
        }
        Some(())
    });

    let report = failure_of(&harness, "nothing", 1).to_string();
    let last = report.lines().rfind(|line| line.contains("executes `write`")).unwrap();
    assert!(last.contains(": …") && last.contains("98, 99]") && !last.contains("50"), "{last}");
}

#[test]
fn fence_gate_shows_only_its_token() {
    let mut gate = FenceGate::default();
    assert_eq!(format!("{gate:?}"), "FenceGate");

    let token = FencingToken::new(7).unwrap();
    let _admitted = gate.admit(Fence { token, owner: LeaseId::from_bytes([1; 16]), shared: false });
    assert_eq!(format!("{gate:?}"), "FenceGate(7)");
}

#[test]
fn page_links_no_word_that_merely_ends_in_lease() {
    let harness = harness(|service| async move {
        let _guard = service.locker.acquire("release 1 notes").await.ok()?;
        service.append(None).await
    });

    let page = failure_of(&harness, "nothing", 1).html();
    assert!(page.contains("<a href=\"#lease1\">lease 1</a> on &quot;release 1 notes&quot;"));
}

/// The summary took cubic time for this, which was minutes.
#[test]
fn report_is_prompt_after_many_unused_leases() {
    let harness = harness(|service| async move {
        for _ in 0..2_000 {
            service.locker.acquire("log").await.ok()?.finish().await.ok()?;
        }
        let _guard = service.locker.acquire("log").await.ok()?;
        service.dummy_accesses("peek", 2_000).await;
        Some(())
    });

    let report = failure_of(&harness, "nothing", 1).to_string();
    assert!(report.contains("lease 2001 on \"log\": `peek` 2000 times"));
}

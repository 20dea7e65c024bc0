//! Tests that a summary leads to the bug of a worker that holds several leases in several tasks.

use super::{
    log_service::{assert_lacks, assert_says, failure_of_programs, summary_in},
    partition_worker::{Bug, Submit, harness},
};

/// The summary of a run in which client 1 submits an item to each of these partitions. The run
/// must fail with `finding`, and pass without the bug.
#[track_caller]
fn summary_of(bug: Bug, plan: &str, partitions: &[usize], finding: &str) -> String {
    let programs = vec![partitions.iter().copied().map(Submit).collect()];
    let failure = failure_of_programs(&harness(Some(bug)), plan, programs);
    assert_says(&failure.sentence(), &[finding]);
    assert_eq!(harness(None).run(&failure.case).run.findings, []);
    summary_in(&failure)
}

#[test]
fn late_write_is_listed_with_the_write_that_it_repeats() {
    let plan = "only 2 clients; start client 2 at 1s; delay request of commit by 4 ttl; \
        partition client 1 for 2 ttl at 5s; delay request of ask 2 by 4 ttl";
    let summary = summary_of(Bug::UnfencedCommit, plan, &[1, 0], "consumed twice");

    assert_says(&summary, &["after its lease on \"partition:1\" expired", "that changed nothing"]);
    let commits = |client| {
        let own = summary.lines().filter(|line| line.starts_with(&format!("  client {client}")));
        own.filter(|line| line.contains("partition:1") && line.contains("`commit`*")).count()
    };
    assert_eq!((commits(1), commits(2)), (1, 1), "{summary}");
    assert_lacks(&summary, &["the same key", "keep_alive", "Stop the work"]);
}

#[test]
fn fault_names_every_lease_that_it_ends() {
    let plan = "only 2 clients; start client 2 at 1s; pause client 1 for 2 ttl while sending commit; \
        delay request of ask 1 by 1s";
    let summary = summary_of(Bug::UnfencedCommit, plan, &[1], "consumed twice");

    assert_says(
        &summary,
        &[
            "while its task 2 was sending `commit`. Each of its leases on \"partition:0\", \
             \"partition:1\", \"partition:2\" expired meanwhile. Its `commit` arrived after its \
             lease on \"partition:1\" had ended",
            "request 1 (`Submit(1)`), no lease of its own (other tasks hold some): `enqueue`*",
        ],
    );
    assert_lacks(&summary, &["The store had executed"]);
}

#[test]
fn fault_does_not_call_a_granted_key_awaited() {
    let plan = "only 2 clients; start client 2 at 1s; delay reply of acquire 3 by 1s; \
        pause client 1 for 2 ttl while sending commit";
    let summary = summary_of(Bug::UnfencedCommit, plan, &[0], "consumed twice");

    assert_says(&summary, &["\"partition:2\" expired meanwhile."]);
    assert_lacks(&summary, &["waiting for"]);
}

#[test]
fn hang_names_the_partitions_that_nobody_restarts() {
    let plan = "only 1 client; unconfirm holder at 1s; delay request of ask 1 by 2s";
    let summary = summary_of(Bug::NoRestart, plan, &[1], "hangs");

    assert_says(
        &summary,
        &[
            "that its leases on \"partition:",
            "\"partition:1\" has had no holder since client 1's unconfirmed lease on it was released",
            "Client 1 kept running, but never requested it again.",
            "acquire its key again after a loss",
        ],
    );
    assert_lacks(&summary, &["After that, the store executed"]);
}

#[test]
fn regained_lease_is_named_with_the_read_that_it_skips() {
    let plan = "only 2 clients; start client 2 at 1s; unconfirm holder at 2s; \
        delay request of ask 1 by 3s; unconfirm holder at 15s; delay request of ask 2 by 10s";
    let summary = summary_of(Bug::StaleOffset, plan, &[1, 1], "consumed twice");

    assert_says(
        &summary,
        &[
            "Client 1 acquired \"partition:1\" again (lease ",
            "after the store had executed client 2's `commit` under that key.",
            "with `seek`, and did not repeat that access under the new lease.",
        ],
    );
    assert_lacks(&summary, &["the same key"]);
}

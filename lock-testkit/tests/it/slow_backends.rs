//! Tests that the suite adapts to a backend's resolution and speed, and fails a case that it can't
//! check.

use std::time::Duration;

use leasehold::Runtime;
use leasehold_testkit::suite::{Case, Fixture, Running, ServerCheck, Suite, check_linearizable};

use crate::{
    buggy::{
        remote::{Remote, RemoteBug},
        server::{Change, Server},
    },
    suite_races::{RemoteFixture, TimeMode},
};

const MANY_IDS: &str = "g5_the_first_of_many_ids_that_were_given_up_is_not_granted";

#[track_caller]
fn assert_passes_every_case(fixture: &RemoteFixture) {
    let report = Suite::run_all(fixture);
    assert_eq!(report.passed.len(), Case::all().len(), "{fixture:?}: {report}");
}

#[test]
fn a_backend_with_a_coarse_clock_passes() {
    for (seconds, time) in [(1, TimeMode::Paused), (10, TimeMode::Paused), (10, TimeMode::Virtual)]
    {
        assert_passes_every_case(&RemoteFixture::with(
            RemoteBug::Resolution(Duration::from_secs(seconds)),
            time,
        ));
    }
}

fn clients(bug: RemoteBug) -> [Remote; 2] {
    let runtime = Runtime::tokio();
    let bug = Some(bug);
    let server = Server::new(&runtime, None);
    let client = Remote { server, runtime, bug, number: 1 };
    [client.clone(), client]
}

#[tokio::test(start_paused = true)]
async fn a_server_with_a_coarse_clock_is_linearizable() {
    check_linearizable(&clients(RemoteBug::Resolution(Duration::from_secs(10))), 24).await;
}

#[tokio::test(start_paused = true)]
async fn server_check_uses_the_value_of_with_jitter() {
    let check = ServerCheck::new(&clients(RemoteBug::Resolution(Duration::ZERO))).await.unwrap();
    let check = check.with_jitter(Duration::from_millis(20));
    assert_eq!(check.criteria().options.slack.jitter_ns, 20_000_000);

    check.search(0..24).await.unwrap();
}

#[test]
fn backend_with_one_slow_operation_passes_on_virtual_time() {
    for change in [Change::Release, Change::Revocation] {
        let slow = RemoteBug::Slow(change, Duration::from_millis(1));
        assert_passes_every_case(&RemoteFixture::with(slow, TimeMode::Virtual));
    }
}

struct WithSlowCase(RemoteFixture, &'static str);

impl Fixture for WithSlowCase {
    type Backend = Remote;

    async fn start(&self) -> Running<Remote> {
        self.0.start().await.with_slow_case(self.1)
    }
}

#[test]
fn too_slow_case_fails_unless_named_in_with_slow_case() {
    for (change, seconds, case) in [
        (Change::Release, 1, MANY_IDS),
        (Change::SharedGrant, 5, "g1_the_last_of_many_readers_keeps_a_writer_out"),
        (Change::ExclusiveGrant, 14, "g8_generated_calls_do_what_is_specified_and_nothing_else"),
    ] {
        let slow = RemoteFixture::with(
            RemoteBug::Slow(change, Duration::from_secs(seconds)),
            TimeMode::Paused,
        );
        let run = |slow_case| Suite::run_those(&WithSlowCase(slow, slow_case), |name| name == case);

        let report = run("g1_a_released_key_is_free");
        let [(_, message)] = &report.failed[..] else { panic!("{case}: {report}") };
        assert!(message.contains("too slow") && message.contains("with_slow_case"), "{message}");

        let report = run(case);
        assert!(report.failed.is_empty() && report.passed.is_empty(), "{case}: {report}");
    }
}

#[test]
fn with_slow_case_hides_no_bug_and_rejects_unknown_names() {
    let buggy = RemoteFixture::with(RemoteBug::Confuses('/', ':'), TimeMode::Paused);
    let case = "g1_keys_that_differ_in_any_byte_are_different_keys";
    assert_eq!(Suite::run_those(&WithSlowCase(buggy, case), |name| name == case).failed.len(), 1);

    let unknown = std::panic::catch_unwind(|| Running::on_real_time(()).with_slow_case("g9_none"));
    let message = unknown.unwrap_err().downcast::<String>().unwrap();
    assert!(message.ends_with("must be the name of a case of the suite, value=`g9_none`"));
}

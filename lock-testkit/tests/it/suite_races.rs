//! Tests that the conformance suite finds bugs that need an expiry, another client's call or a
//! restart in the middle of a call.

use std::{sync::Arc, time::Duration};

use leasehold::{ContentionReason, Effect, Runtime};
use leasehold_testkit::suite::{Case, Fixture, Report, Running, Suite};

use crate::buggy::{
    remote::{Remote, RemoteBug},
    server::{Change, Server},
};

#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeMode {
    /// A manual clock.
    Virtual,
    /// Tokio's paused clock, which the suite treats as real time.
    Paused,
    /// Real time, and a background thread for each client.
    Background,
}

/// Two clients of a server that can restart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteFixture {
    pub(crate) time: TimeMode,
    pub(crate) bug: Option<RemoteBug>,
    pub(crate) forgets: Option<Change>,
}

impl RemoteFixture {
    pub(crate) const fn with(bug: RemoteBug, time: TimeMode) -> Self {
        Self { time, bug: Some(bug), forgets: None }
    }

    /// Runs the cases whose names contain `cases`.
    pub(crate) fn run(&self, cases: &str) -> Report {
        Suite::run_those(self, |name| name.contains(cases))
    }

    /// Runs the cases whose names contain `case`, expects exactly one failure, and returns its
    /// message.
    #[track_caller]
    fn expect_failure(&self, case: &str) -> String {
        let report = self.run(case);
        let [(_, message)] = &report.failed[..] else { panic!("{self:?}: {report}") };
        message.clone()
    }
}

impl Fixture for RemoteFixture {
    type Backend = Remote;

    async fn start(&self) -> Running<Remote> {
        if matches!(self.time, TimeMode::Paused) {
            tokio::time::pause();
        }

        let (manual, clock) = Runtime::manual(7);
        let runtime =
            if matches!(self.time, TimeMode::Virtual) { manual } else { Runtime::tokio() };
        let server = Server::new(&runtime, self.forgets);
        let [first, second] = [1, 2].map(|number| {
            let in_the_background = matches!(self.time, TimeMode::Background);
            let runtime = if in_the_background { Runtime::background() } else { runtime.clone() };
            Remote { server: Arc::clone(&server), runtime, bug: self.bug, number }
        });

        let running = match self.time {
            TimeMode::Virtual => Running::on_virtual_time(first, clock),
            TimeMode::Paused => Running::on_real_time(first),
            TimeMode::Background => Running::on_real_time(first).with_timeout(REAL_TIME_TIMEOUT),
        };
        running.with_second_client(second).with_restart(move || server.restart())
    }
}

/// Bounds the wait of a case that is expected to fail in real time.
const REAL_TIME_TIMEOUT: Duration = Duration::from_secs(2);

const SIMULATED_TIMES: [TimeMode; 2] = [TimeMode::Virtual, TimeMode::Paused];

#[test]
fn correct_clients_pass_every_case() {
    for time in SIMULATED_TIMES {
        let report = Suite::run_all(&RemoteFixture { time, bug: None, forgets: None });
        assert_eq!(report.passed.len(), Case::all().len(), "{report}");
    }
}

fn every_change() -> impl Iterator<Item = Change> {
    use Change::*;
    let grants = [ExclusiveGrant, SharedGrant, GrantWithMinimumHold, Resume];
    let others = [Renewal, Batch, Release, Revocation, Downgrade, ReturnOfPermits, Raise];
    grants.into_iter().chain(others)
}

#[test]
fn finds_any_change_lost_in_restart() {
    for change in every_change() {
        let forgetful = RemoteFixture { time: TimeMode::Paused, bug: None, forgets: Some(change) };
        let message = forgetful.expect_failure("generated_restarts");
        assert!(message.contains("restart the server"), "{change:?}: {message}");
    }
}

#[test]
fn server_may_lose_leases_only_if_quarantine_outlasts_them() {
    let forgets = Some(Change::SharedGrant);
    for (seconds, forgets, passes) in [(2, None, true), (61, forgets, true), (30, forgets, false)] {
        let bug = Some(RemoteBug::Quarantine(Duration::from_secs(seconds)));
        let report =
            RemoteFixture { time: TimeMode::Paused, bug, forgets }.run("generated_restarts");
        assert_eq!(report.passed.len(), usize::from(passes), "{seconds} s: {report}");
    }
}

#[test]
fn only_quarantine_may_reject_free_key_after_restart() {
    for time in SIMULATED_TIMES {
        for bug in [RemoteBug::RejectsTryAcquire, RemoteBug::RejectsAcquire] {
            for reason in [ContentionReason::Lease, ContentionReason::Queue] {
                let message = RemoteFixture::with(bug(reason), time).expect_failure("look_held");
                assert!(message.contains(&format!("held by a {reason}")), "{message}");
            }

            let report =
                RemoteFixture::with(bug(ContentionReason::Quarantine), time).run("look_held");
            assert_eq!(report.passed.len(), 1, "{report}");
        }
    }

    RemoteFixture::with(RemoteBug::ReportsLostResponseAsHeld, TimeMode::Paused)
        .expect_failure("look_held");
}

#[test]
fn finds_wait_that_misses_restart() {
    RemoteFixture::with(RemoteBug::WaitMissesRestart, TimeMode::Paused)
        .expect_failure("generated_restarts");
}

#[test]
fn finds_wait_that_fails_on_restart() {
    let message = RemoteFixture::with(RemoteBug::RestartFailsWaits(1), TimeMode::Paused)
        .expect_failure("generated_restarts");
    assert!(message.contains("has the result Some(\"Unavailable\")"), "{message}");

    for time in SIMULATED_TIMES {
        let message = RemoteFixture::with(RemoteBug::RestartFailsWaits(2), time)
            .expect_failure("outlasts_a_restart");
        assert!(message.starts_with("a restart has ended the wait"), "{message}");
    }
}

#[test]
fn response_lost_in_restart_must_have_unknown_effect() {
    for change in [Change::ExclusiveGrant, Change::SharedGrant, Change::Renewal, Change::Release] {
        let losing = |effect| {
            RemoteFixture::with(RemoteBug::LosesResponses(change, effect), TimeMode::Paused)
        };
        let message = losing(Effect::None).expect_failure("generated_restarts");
        assert!(message.contains("that call fails with `Effect::None`"), "{change:?}: {message}");

        let report = losing(Effect::Unknown).run("restart");
        assert_eq!(report.passed.len(), 8, "{change:?}: {report}");
    }
}

#[test]
fn finds_wrong_effect_for_every_change() {
    for change in every_change() {
        let losing = |effect| {
            RemoteFixture::with(RemoteBug::LosesResponses(change, effect), TimeMode::Paused)
        };
        let message = losing(Effect::None).expect_failure("without_effect");
        assert!(message.contains(" has made "), "{change:?}: {message}");

        let report = losing(Effect::Unknown).run("without_effect");
        assert_eq!(report.passed.len(), 1, "{change:?}: {report}");
    }
}

#[test]
fn finds_reset_deadline_and_repeated_revoke_after_restart() {
    for (bug, case, expected) in [
        (RemoteBug::RestartResetsDeadline, "keeps_its_deadline", "too late"),
        (RemoteBug::RepeatsRevocations, "not_repeated", "the next holder is revoked"),
    ] {
        let message = RemoteFixture::with(bug, TimeMode::Paused).expect_failure(case);
        assert!(message.contains(expected), "{bug:?}: {message}");
    }
}

#[test]
fn finds_bugs_with_large_values_and_in_sign_off() {
    for (bug, case, expected) in [
        (RemoteBug::CountsHolders(100), "large_semaphore", "to be held"),
        (RemoteBug::CountsHolders(1_024), "large_semaphore", "to be held"),
        (RemoteBug::CapsMinHoldAtOneHour, "longest_minimum_hold", "too short"),
        (RemoteBug::DeadlinesIn32Bits, "distant_deadline", "has ended"),
        (RemoteBug::SigningOffFreesEveryKey, "outlasts_its_sign_off", ":held"),
        (RemoteBug::SigningOffEndsMinimumHolds, "outlasts_its_sign_off", "after the sign-off"),
    ] {
        let message = RemoteFixture::with(bug, TimeMode::Paused).expect_failure(case);
        assert!(message.contains(expected), "{bug:?}: {message}");
    }
}

#[test]
fn finds_check_then_act_races() {
    use Change::{Downgrade, Raise, Release, Renewal, Resume, ReturnOfPermits};
    for change in [Release, Renewal, Downgrade, ReturnOfPermits, Raise, Resume] {
        for time in SIMULATED_TIMES {
            let message = RemoteFixture::with(RemoteBug::CheckThenAct(change), time)
                .expect_failure("interruptions");
            assert!(message.contains("meanwhile: "), "{change:?}: {message}");
        }
    }
}

#[test]
fn finds_bugs_that_need_expiry_or_cancelled_wait() {
    use RemoteBug::{CheckThenActInTask, DropsWakeUp, ShortReaderExpiresAllReaders};
    for bug in [CheckThenActInTask, ShortReaderExpiresAllReaders, DropsWakeUp] {
        for time in SIMULATED_TIMES {
            RemoteFixture::with(bug, time).expect_failure("interruptions");
        }
    }

    RemoteFixture::with(DropsWakeUp, TimeMode::Paused)
        .expect_failure("does_not_stop_the_one_behind");
}

#[test]
fn finds_bugs_in_list_key_names_and_default_methods() {
    for (bug, case, expected) in [
        (RemoteBug::PagesByOffset, "generated_calls", "was in use all the time, and is not listed"),
        (RemoteBug::FenceNameOfTheClient, "generated_calls", "client 2 has the fence names"),
        (RemoteBug::NeverHealthy, "generated_calls", "client 1 is not healthy"),
        (RemoteBug::FenceNamesFoldCase, "differ_in_any_byte", "has the fence name of another key"),
        (RemoteBug::Confuses('/', ':'), "differ_in_any_byte", "expected a grant"),
        (RemoteBug::Confuses('~', '#'), "differ_in_any_byte", "expected a grant"),
    ] {
        let message = RemoteFixture::with(bug, TimeMode::Paused).expect_failure(case);
        assert!(message.contains(expected), "{message}");
    }

    RemoteFixture::with(RemoteBug::SigningOffFreesEveryKey, TimeMode::Paused)
        .expect_failure("signs_off");
}

#[test]
fn dead_waiter_case_also_stops_background_waits() {
    for time in [TimeMode::Virtual, TimeMode::Paused, TimeMode::Background] {
        let message = RemoteFixture::with(RemoteBug::QueueEntriesNeverExpire, time)
            .expect_failure("a_dead_waiter");
        assert!(message.starts_with("still waiting after"), "{time:?}: {message}");
    }
}

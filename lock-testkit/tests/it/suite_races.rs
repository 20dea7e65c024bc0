//! The suite finds what a backend gets wrong when a lease ends, another client acts or the server
//! restarts in the middle of a call.

use std::{sync::Arc, time::Duration};

use leasehold::{ContentionReason, Effect, Runtime};
use leasehold_testkit::suite::{Case, Fixture, Report, Running, Suite};

use crate::buggy::{
    remote::{Remote, RemoteBug},
    server::{Change, Server},
};

#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeMode {
    Virtual,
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

    /// The report on the cases that have these words in their names.
    pub(crate) fn run(&self, cases: &str) -> Report {
        Suite::run_those(self, |name| name.contains(cases))
    }

    /// The message of the one case with these words in its name, which must fail.
    #[track_caller]
    fn fails(&self, case: &str) -> String {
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
            TimeMode::Background => Running::on_real_time(first).with_timeout(PATIENCE),
        };
        running.with_second_client(second).with_restart(move || server.restart())
    }
}

/// How long a case that must fail in real time waits.
const PATIENCE: Duration = Duration::from_secs(2);

const BOTH: [TimeMode; 2] = [TimeMode::Virtual, TimeMode::Paused];

#[test]
fn right_clients_pass_every_case() {
    for time in BOTH {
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
fn a_restart_that_forgets_any_kind_of_change_is_found() {
    for change in every_change() {
        let forgetful = RemoteFixture { time: TimeMode::Paused, bug: None, forgets: Some(change) };
        let message = forgetful.fails("generated_restarts");
        assert!(message.contains("restart the server"), "{change:?}: {message}");
    }
}

#[test]
fn a_server_may_forget_leases_only_if_its_quarantine_outlasts_them() {
    let forgets = Some(Change::SharedGrant);
    for (seconds, forgets, passes) in [(2, None, true), (61, forgets, true), (30, forgets, false)] {
        let bug = Some(RemoteBug::Quarantine(Duration::from_secs(seconds)));
        let report =
            RemoteFixture { time: TimeMode::Paused, bug, forgets }.run("generated_restarts");
        assert_eq!(report.passed.len(), usize::from(passes), "{seconds} s: {report}");
    }
}

#[test]
fn only_the_quarantine_may_refuse_a_free_key_in_a_restart() {
    for time in BOTH {
        for bug in [RemoteBug::RejectsTryAcquire, RemoteBug::RejectsAcquire] {
            for reason in [ContentionReason::Lease, ContentionReason::Queue] {
                let message = RemoteFixture::with(bug(reason), time).fails("look_held");
                assert!(message.contains(&format!("held by a {reason}")), "{message}");
            }

            let report =
                RemoteFixture::with(bug(ContentionReason::Quarantine), time).run("look_held");
            assert_eq!(report.passed.len(), 1, "{report}");
        }
    }
    RemoteFixture::with(RemoteBug::ReportsLostResponseAsHeld, TimeMode::Paused).fails("look_held");
}

#[test]
fn a_wait_that_misses_a_restart_is_found() {
    RemoteFixture::with(RemoteBug::WaitMissesRestart, TimeMode::Paused).fails("generated_restarts");
}

#[test]
fn a_wait_that_a_restart_ends_is_found() {
    let message = RemoteFixture::with(RemoteBug::RestartFailsWaits(1), TimeMode::Paused)
        .fails("generated_restarts");
    assert!(message.contains("has the result Some(\"Unavailable\")"), "{message}");
    for time in BOTH {
        let message =
            RemoteFixture::with(RemoteBug::RestartFailsWaits(2), time).fails("outlasts_a_restart");
        assert!(message.starts_with("a restart has ended the wait"), "{message}");
    }
}

#[test]
fn an_answer_that_a_restart_loses_must_have_an_unknown_effect() {
    for change in [Change::ExclusiveGrant, Change::SharedGrant, Change::Renewal, Change::Release] {
        let losing = |effect| {
            RemoteFixture::with(RemoteBug::LosesResponses(change, effect), TimeMode::Paused)
        };
        let message = losing(Effect::None).fails("generated_restarts");
        assert!(message.contains("that call fails with `Effect::None`"), "{change:?}: {message}");
        let report = losing(Effect::Unknown).run("restart");
        assert_eq!(report.passed.len(), 8, "{change:?}: {report}");
    }
}

#[test]
fn a_wrong_effect_of_any_kind_of_change_is_found() {
    for change in every_change() {
        let losing = |effect| {
            RemoteFixture::with(RemoteBug::LosesResponses(change, effect), TimeMode::Paused)
        };
        let message = losing(Effect::None).fails("without_effect");
        assert!(message.contains(" has made "), "{change:?}: {message}");
        let report = losing(Effect::Unknown).run("without_effect");
        assert_eq!(report.passed.len(), 1, "{change:?}: {report}");
    }
}

#[test]
fn a_restart_that_prolongs_a_wait_or_repeats_a_revocation_is_found() {
    for (bug, case, words) in [
        (RemoteBug::RestartResetsDeadline, "keeps_its_deadline", "too late"),
        (RemoteBug::RepeatsRevocations, "not_repeated", "the next holder is revoked"),
    ] {
        let message = RemoteFixture::with(bug, TimeMode::Paused).fails(case);
        assert!(message.contains(words), "{bug:?}: {message}");
    }
}

#[test]
fn flaws_at_large_values_and_after_a_sign_off_are_found() {
    for (bug, case, words) in [
        (RemoteBug::CountsHolders(100), "large_semaphore", "to be held"),
        (RemoteBug::CountsHolders(1_024), "large_semaphore", "to be held"),
        (RemoteBug::CapsMinHoldAtOneHour, "longest_minimum_hold", "too short"),
        (RemoteBug::DeadlinesIn32Bits, "distant_deadline", "has ended"),
        (RemoteBug::SigningOffFreesEveryKey, "outlasts_its_sign_off", ":held"),
        (RemoteBug::SigningOffEndsMinimumHolds, "outlasts_its_sign_off", "after the sign-off"),
    ] {
        let message = RemoteFixture::with(bug, TimeMode::Paused).fails(case);
        assert!(message.contains(words), "{bug:?}: {message}");
    }
}

#[test]
fn any_call_that_looks_first_and_changes_later_is_found() {
    use Change::{Downgrade, Raise, Release, Renewal, Resume, ReturnOfPermits};
    for change in [Release, Renewal, Downgrade, ReturnOfPermits, Raise, Resume] {
        for time in BOTH {
            let message =
                RemoteFixture::with(RemoteBug::CheckThenAct(change), time).fails("interruptions");
            assert!(message.contains("meanwhile: "), "{change:?}: {message}");
        }
    }
}

#[test]
fn flaws_that_need_an_end_of_a_lease_or_a_dropped_wait_are_found() {
    use RemoteBug::{CheckThenActInTask, DropsWakeUp, ShortReaderExpiresAllReaders};
    for bug in [CheckThenActInTask, ShortReaderExpiresAllReaders, DropsWakeUp] {
        for time in BOTH {
            RemoteFixture::with(bug, time).fails("interruptions");
        }
    }
    RemoteFixture::with(DropsWakeUp, TimeMode::Paused).fails("does_not_stop_the_one_behind");
}

#[test]
fn flaws_of_listings_names_and_methods_with_a_default_are_found() {
    for (bug, case, words) in [
        (RemoteBug::PagesByOffset, "generated_calls", "was in use all the time, and is not listed"),
        (RemoteBug::FenceNameOfTheClient, "generated_calls", "client 2 has the fence names"),
        (RemoteBug::NeverHealthy, "generated_calls", "client 1 is not healthy"),
        (RemoteBug::FenceNamesFoldCase, "differ_in_any_byte", "has the fence name of another key"),
        (RemoteBug::Confuses('/', ':'), "differ_in_any_byte", "expected a grant"),
        (RemoteBug::Confuses('~', '#'), "differ_in_any_byte", "expected a grant"),
    ] {
        let message = RemoteFixture::with(bug, TimeMode::Paused).fails(case);
        assert!(message.contains(words), "{message}");
    }
    RemoteFixture::with(RemoteBug::SigningOffFreesEveryKey, TimeMode::Paused).fails("signs_off");
}

#[test]
fn a_dead_waiter_stops_though_it_waits_in_the_background() {
    for time in [TimeMode::Virtual, TimeMode::Paused, TimeMode::Background] {
        let message =
            RemoteFixture::with(RemoteBug::QueueEntriesNeverExpire, time).fails("a_dead_waiter");
        assert!(message.starts_with("still waiting after"), "{time:?}: {message}");
    }
}

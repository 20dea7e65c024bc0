//! The suite finds what a backend gets wrong when a lease ends, another client acts or the server
//! restarts in the middle of a call.

use std::{sync::Arc, time::Duration};

use leasehold::{ContentionReason, Effect, Runtime};
use leasehold_testkit::suite::{Case, Fixture, Report, Running, Suite};

use crate::flawed::{
    remote::{Flaw, Remote},
    server::{Change, Server},
};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Time {
    Virtual,
    Paused,
    /// Real time, and a background thread for each client.
    Background,
}

/// Two clients of a server that can restart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Remotes {
    pub(crate) time: Time,
    pub(crate) flaw: Option<Flaw>,
    pub(crate) forgets: Option<Change>,
}

impl Remotes {
    pub(crate) const fn with(flaw: Flaw, time: Time) -> Self {
        Self { time, flaw: Some(flaw), forgets: None }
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

impl Fixture for Remotes {
    type Backend = Remote;

    async fn start(&self) -> Running<Remote> {
        if matches!(self.time, Time::Paused) {
            tokio::time::pause();
        }
        let (manual, clock) = Runtime::manual(7);
        let runtime = if matches!(self.time, Time::Virtual) { manual } else { Runtime::tokio() };
        let server = Server::new(&runtime, self.forgets);
        let [first, second] = [1, 2].map(|number| {
            let in_the_background = matches!(self.time, Time::Background);
            let runtime = if in_the_background { Runtime::background() } else { runtime.clone() };
            Remote { server: Arc::clone(&server), runtime, flaw: self.flaw, number }
        });
        let running = match self.time {
            Time::Virtual => Running::on_virtual_time(first, clock),
            Time::Paused => Running::on_real_time(first),
            Time::Background => Running::on_real_time(first).with_timeout(PATIENCE),
        };
        running.with_second_client(second).with_restart(move || server.restart())
    }
}

/// How long a case that must fail in real time waits.
const PATIENCE: Duration = Duration::from_secs(2);

const BOTH: [Time; 2] = [Time::Virtual, Time::Paused];

#[test]
fn right_clients_pass_every_case() {
    for time in BOTH {
        let report = Suite::run_all(&Remotes { time, flaw: None, forgets: None });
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
        let forgetful = Remotes { time: Time::Paused, flaw: None, forgets: Some(change) };
        let message = forgetful.fails("generated_restarts");
        assert!(message.contains("restart the server"), "{change:?}: {message}");
    }
}

#[test]
fn a_server_may_forget_leases_only_if_its_quarantine_outlasts_them() {
    let forgets = Some(Change::SharedGrant);
    for (seconds, forgets, passes) in [(2, None, true), (61, forgets, true), (30, forgets, false)] {
        let flaw = Some(Flaw::Quarantine(Duration::from_secs(seconds)));
        let report = Remotes { time: Time::Paused, flaw, forgets }.run("generated_restarts");
        assert_eq!(report.passed.len(), usize::from(passes), "{seconds} s: {report}");
    }
}

#[test]
fn only_the_quarantine_may_refuse_a_free_key_in_a_restart() {
    for time in BOTH {
        for flaw in [Flaw::RefusesTries, Flaw::RefusesWaits] {
            for reason in [ContentionReason::Lease, ContentionReason::Queue] {
                let message = Remotes::with(flaw(reason), time).fails("look_held");
                assert!(message.contains(&format!("held by a {reason}")), "{message}");
            }

            let report = Remotes::with(flaw(ContentionReason::Quarantine), time).run("look_held");
            assert_eq!(report.passed.len(), 1, "{report}");
        }
    }
    Remotes::with(Flaw::TakesSilenceForALease, Time::Paused).fails("look_held");
}

#[test]
fn a_wait_that_misses_a_restart_is_found() {
    Remotes::with(Flaw::AWaitMissesARestart, Time::Paused).fails("generated_restarts");
}

#[test]
fn a_wait_that_a_restart_ends_is_found() {
    let message =
        Remotes::with(Flaw::ARestartEndsWaits(1), Time::Paused).fails("generated_restarts");
    assert!(message.contains("has the result Some(\"Unavailable\")"), "{message}");
    for time in BOTH {
        let message = Remotes::with(Flaw::ARestartEndsWaits(2), time).fails("outlasts_a_restart");
        assert!(message.starts_with("a restart has ended the wait"), "{message}");
    }
}

#[test]
fn an_answer_that_a_restart_loses_must_have_an_unknown_effect() {
    for change in [Change::ExclusiveGrant, Change::SharedGrant, Change::Renewal, Change::Release] {
        let losing = |effect| Remotes::with(Flaw::LosesAnswers(change, effect), Time::Paused);
        let message = losing(Effect::None).fails("generated_restarts");
        assert!(message.contains("that call fails with `Effect::None`"), "{change:?}: {message}");
        let report = losing(Effect::Unknown).run("restart");
        assert_eq!(report.passed.len(), 8, "{change:?}: {report}");
    }
}

#[test]
fn a_wrong_effect_of_any_kind_of_change_is_found() {
    for change in every_change() {
        let losing = |effect| Remotes::with(Flaw::LosesAnswers(change, effect), Time::Paused);
        let message = losing(Effect::None).fails("without_effect");
        assert!(message.contains(" has made "), "{change:?}: {message}");
        let report = losing(Effect::Unknown).run("without_effect");
        assert_eq!(report.passed.len(), 1, "{change:?}: {report}");
    }
}

#[test]
fn a_restart_that_prolongs_a_wait_or_repeats_a_revocation_is_found() {
    for (flaw, case, words) in [
        (Flaw::ARestartProlongsWaits, "keeps_its_deadline", "too late"),
        (Flaw::RepeatsRevocations, "not_repeated", "the next holder is revoked"),
    ] {
        let message = Remotes::with(flaw, Time::Paused).fails(case);
        assert!(message.contains(words), "{flaw:?}: {message}");
    }
}

#[test]
fn flaws_at_large_values_and_after_a_sign_off_are_found() {
    for (flaw, case, words) in [
        (Flaw::CountsHolders(100), "large_semaphore", "to be held"),
        (Flaw::CountsHolders(1_024), "large_semaphore", "to be held"),
        (Flaw::MinimumHoldsOfAnHour, "longest_minimum_hold", "too short"),
        (Flaw::DeadlinesIn32Bits, "distant_deadline", "has ended"),
        (Flaw::SigningOffFreesEveryKey, "outlasts_its_sign_off", ":held"),
        (Flaw::SigningOffEndsMinimumHolds, "outlasts_its_sign_off", "after the sign-off"),
    ] {
        let message = Remotes::with(flaw, Time::Paused).fails(case);
        assert!(message.contains(words), "{flaw:?}: {message}");
    }
}

#[test]
fn any_call_that_looks_first_and_changes_later_is_found() {
    use Change::{Downgrade, Raise, Release, Renewal, Resume, ReturnOfPermits};
    for change in [Release, Renewal, Downgrade, ReturnOfPermits, Raise, Resume] {
        for time in BOTH {
            let message = Remotes::with(Flaw::TwoSteps(change), time).fails("interruptions");
            assert!(message.contains("meanwhile: "), "{change:?}: {message}");
        }
    }
}

#[test]
fn flaws_that_need_an_end_of_a_lease_or_a_dropped_wait_are_found() {
    use Flaw::{AShortReaderEndsAllReaders, AWakeUpIsDropped, TwoStepsInTheBackground};
    for flaw in [TwoStepsInTheBackground, AShortReaderEndsAllReaders, AWakeUpIsDropped] {
        for time in BOTH {
            Remotes::with(flaw, time).fails("interruptions");
        }
    }
    Remotes::with(AWakeUpIsDropped, Time::Paused).fails("does_not_stop_the_one_behind");
}

#[test]
fn flaws_of_listings_names_and_methods_with_a_default_are_found() {
    for (flaw, case, words) in [
        (Flaw::PagesByOffset, "generated_calls", "was in use all the time, and is not listed"),
        (Flaw::FenceNameOfTheClient, "generated_calls", "client 2 has the fence names"),
        (Flaw::NeverHealthy, "generated_calls", "client 1 is not healthy"),
        (Flaw::FenceNamesFoldCase, "differ_in_any_byte", "has the fence name of another key"),
        (Flaw::Confuses('/', ':'), "differ_in_any_byte", "expected a grant"),
        (Flaw::Confuses('~', '#'), "differ_in_any_byte", "expected a grant"),
    ] {
        let message = Remotes::with(flaw, Time::Paused).fails(case);
        assert!(message.contains(words), "{message}");
    }
    Remotes::with(Flaw::SigningOffFreesEveryKey, Time::Paused).fails("signs_off");
}

#[test]
fn a_dead_waiter_stops_though_it_waits_in_the_background() {
    for time in [Time::Virtual, Time::Paused, Time::Background] {
        let message = Remotes::with(Flaw::PlacesLastForEver, time).fails("a_dead_waiter");
        assert!(message.starts_with("still waiting after"), "{time:?}: {message}");
    }
}

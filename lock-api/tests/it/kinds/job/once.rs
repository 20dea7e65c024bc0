//! Tests `Job::once`: its outcomes, its stored marks and its validation.

use std::time::Duration;

use leasehold::{Config, ErrorKind, Job, JobOutcome, Locker, Mode, Result};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::Log;

use super::{MODES, PERIOD};
use crate::support::{ms, secs, spawn};

type Outcome = JobOutcome<Result<u32, String>>;
const RAN: Outcome = JobOutcome::Ran(Ok(7));

async fn once(job: &Job, id: &'static str) -> Result<Outcome> {
    let job = job.clone();
    spawn(async move { job.once(id, async |_| Ok(7)).await }).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn outcome_distinguishes_ran_done_elsewhere_and_blocked() {
    let locker = Locker::new(MemoryBackend::new());
    let job = locker.job("bill", PERIOD);

    assert_eq!(once(&job, "01").await.unwrap(), RAN);
    assert_eq!(once(&job, "01").await.unwrap(), JobOutcome::DoneElsewhere);

    let _hanging = locker.lock("bill").label("stuck").keep_alive().await.unwrap();
    let JobOutcome::Blocked(held) = once(&job, "02").await.unwrap() else { panic!("not blocked") };
    assert_eq!(held.holders[0].label(), Some("stuck"));
}

#[tokio::test(start_paused = true)]
async fn request_that_a_mark_blocks_says_so() {
    let locker = Locker::new(MemoryBackend::new());
    assert_eq!(once(&locker.job("order", PERIOD), "42").await.unwrap(), RAN);

    let errors = [
        locker.lock("order:42").await.unwrap_err(),
        locker.lock("order:42").fail_fast().await.unwrap_err(),
        locker.lock_all(["a", "order:42"]).await.unwrap_err(),
    ];
    for error in errors.map(|error| error.to_string()) {
        assert!(error.contains("the mark of a job") && !error.contains("reentrant"), "{error}");
    }

    let _lookalike = locker.lock("shop").label("job-marketing").await.unwrap();
    let error = locker.lock("shop").fail_fast().await.unwrap_err().to_string();
    assert!(!error.contains("the mark of a job"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn lock_on_the_key_of_a_mark_blocks_the_run_and_is_named() {
    let log = Log::start();
    let locker = Locker::new(MemoryBackend::new());
    let job = locker.job("order", PERIOD);

    let handler = locker.lock("order:42").await.unwrap();
    assert!(matches!(once(&job, "42").await.unwrap(), JobOutcome::Blocked(_)));
    assert_eq!(log.count("blocked by an ordinary lock on its key `order:42`"), 1);

    handler.finish().await.unwrap();
    assert_eq!(once(&job, "42").await.unwrap(), RAN);
}

#[tokio::test]
async fn mark_outlasts_the_longest_period_despite_a_low_max_ttl() {
    let (server, clock) = MemoryBackend::manual(1);
    let locker = Locker::with_config(server, Config::builder().max_ttl(secs(30)).build().unwrap());
    let period = secs(29 * 86_400);
    let job = locker.job("bill", period);
    assert_eq!(once(&job, "01").await.unwrap(), RAN);

    // A mark lasts for at least the period plus ten minutes.
    clock.advance(period + secs(599)).await;
    assert_eq!(once(&job, "01").await.unwrap(), JobOutcome::DoneElsewhere);
}

/// The intervals let a call find one, some or all copies of the mark in their last minute.
#[tokio::test(start_paused = true)]
async fn repeated_id_returns_immediately_until_its_mark_expires() {
    for mode in MODES {
        for interval in [secs(20), secs(60), PERIOD, PERIOD + secs(630)] {
            let locker = Locker::new(MemoryBackend::new());
            let runtime = locker.runtime();
            let job = mode(locker.job("bill", PERIOD));
            assert_eq!(once(&job, "01").await.unwrap(), RAN);

            for _ in 0..60 {
                runtime.sleep(interval).await;
                let called = runtime.now();
                assert_eq!(once(&job, "01").await.unwrap(), JobOutcome::DoneElsewhere);
                assert_eq!(runtime.now(), called, "blocked with a call every {interval:?}");
            }

            runtime.sleep(PERIOD + secs(661)).await;
            assert_eq!(once(&job, "01").await.unwrap(), RAN);
        }
    }
}

/// A process of an earlier release or an older PostgreSQL schema ends such a mark with its TTL.
#[tokio::test(start_paused = true)]
async fn unreleased_mark_that_expires_allows_the_run() {
    let locker = Locker::new(MemoryBackend::new());
    let mark = locker.read("bill:01").label("job-mark 5");
    let left_by_a_crash = mark.without_keep_alive().await.unwrap();

    assert_eq!(once(&locker.job("bill", PERIOD), "01").await.unwrap(), RAN);
    assert!(!left_by_a_crash.is_valid());
}

#[tokio::test(start_paused = true)]
async fn unreleased_mark_that_stays_prevents_the_run_with_a_warning() {
    let log = Log::start();
    let locker = Locker::new(MemoryBackend::new());
    let mark = locker.read("bill:01").label("job-mark 5").min_hold(secs(900));
    let left_by_a_crash = mark.without_keep_alive().await.unwrap();

    assert_eq!(once(&locker.job("bill", PERIOD), "01").await.unwrap(), JobOutcome::DoneElsewhere);
    assert!(!left_by_a_crash.is_valid());
    assert_eq!(log.count("WARN job may be skipped"), 1);
}

/// Processes of different releases must read each other's marks.
#[tokio::test(start_paused = true)]
async fn stored_format_of_marks_is_stable() {
    let locker = Locker::new(MemoryBackend::new());
    let job = locker.job("bill", PERIOD);

    for (id, mode) in [("01", Mode::READ), ("02", Mode::Exclusive)] {
        let mark = locker.lock(format!("bill:{id}")).mode(mode).label("job-mark 5");
        mark.min_hold(secs(900)).await.unwrap().finish().await.unwrap();
        assert_eq!(once(&job, id).await.unwrap(), JobOutcome::DoneElsewhere);
    }

    let _left_by_a_crash =
        locker.lock("bill:03").label("job-check").without_keep_alive().await.unwrap();
    let ran = job.once("03", async |lease| Ok::<_, String>(lease.token())).await;
    let Ok(JobOutcome::Ran(Ok(token))) = ran else { panic!("{ran:?}") };

    let mark = locker.inspect("bill:03").await.unwrap().leases.remove(0);
    assert_eq!(mark.holder.label(), Some(&*format!("job-mark {token}")));
    assert!(mark.released && mark.mode == Mode::READ);
}

/// Runs a job with two plain locks, on the keys that a job and its mark use. Returns whether it
/// ran.
async fn run_with_two_locks(locker: &Locker) -> bool {
    let hold = PERIOD + secs(600);
    let period = locker.lock("bill:01").min_hold(hold).ttl(hold).keep_alive();
    let exclusion = locker.lock("bill").fail_fast().keep_alive();
    matches!(period.with(|_| exclusion.with(async |_| ())).await, Ok(Ok(())))
}

#[tokio::test(start_paused = true)]
async fn once_and_the_two_lock_recipe_never_both_run_a_period() {
    for mode in MODES {
        let mut winners = Vec::new();
        for step in 0..30 {
            let server = MemoryBackend::new();
            server.set_latency(ms(100));
            let [old, new] = [server.clone(), server].map(Locker::new);

            let by_recipe = async {
                old.runtime().sleep(ms(step * 50)).await;
                run_with_two_locks(&old).await
            };
            let by_job = async {
                new.runtime().sleep(ms(525)).await;
                once(&mode(new.job("bill", PERIOD)), "01").await.unwrap() == RAN
            };
            winners.push(tokio::join!(by_recipe, by_job));
        }

        assert!(!winners.contains(&(true, true)), "{winners:?}");
        assert_eq!([winners[0], winners[29]], [(true, false), (false, true)]);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_name_period_or_id_is_rejected_before_any_request() {
    let server = MemoryBackend::new();
    server.record_calls();
    let locker = Locker::new(server.clone());

    let periods = [secs(0), ms(1_500), secs(31 * 86_400), Duration::MAX];
    let cases = periods.map(|period| ("bill", period, "01", "period"));
    let others = [("", PERIOD, "01", "key"), ("bill", PERIOD, "", "id")];
    for (name, period, id, field) in cases.into_iter().chain(others) {
        let error = once(&locker.job(name, period), id).await.unwrap_err();
        assert_eq!((error.kind(), error.argument()), (ErrorKind::Invalid, Some(field)));
    }
    assert_eq!(server.calls(), []);
}

//! Tests the levels and fields of log events, and that they never contain a lease id.

use leasehold::{Config, Extension, LockBackend, Locker, Release, Ttl};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::Log;

use crate::support::{FaultyBackend, manual_locker, ms, poll_times, secs, spawn};

/// Returns the line that starts with `prefix`. Panics unless there is exactly one.
fn expect_line(log: &Log, prefix: &str) -> String {
    let lines: Vec<_> = log.lines().into_iter().filter(|line| line.starts_with(prefix)).collect();
    let [line] = &lines[..] else {
        panic!("{prefix}: {lines:?} of {:#?}", log.lines());
    };
    line.clone()
}

#[tokio::test]
async fn acquire_has_a_span_and_logs_token_and_duration() {
    let log = Log::start();
    let (locker, _, clock) = manual_locker();

    let guard = locker.acquire("k").await.unwrap();
    let token = guard.token();
    assert_eq!(expect_line(&log, "SPAN acquire"), "SPAN acquire key=k");
    assert_eq!(
        expect_line(&log, "DEBUG acquired"),
        format!("DEBUG acquired key=k token={token} elapsed=0ns")
    );

    assert!(locker.try_acquire("k").await.unwrap().is_none());
    let line = expect_line(&log, "DEBUG not acquired");
    assert!(line.contains("key=k outcome=\"held\" reason=lease elapsed=0ns"), "{line}");

    clock.advance(secs(2)).await;
    guard.release().await.unwrap();
    assert_eq!(
        expect_line(&log, "DEBUG released"),
        format!("DEBUG released key=k token={token} held=2s")
    );

    let recorded: Vec<_> =
        log.lines().into_iter().filter(|line| line.starts_with("RECORD")).collect();
    assert!(recorded.contains(&"RECORD outcome=\"granted\"".to_owned()), "{recorded:?}");
    assert!(recorded.contains(&format!("RECORD token={token}")), "{recorded:?}");
}

#[tokio::test]
async fn loss_logs_a_warning_with_its_cause() {
    let log = Log::start();
    let (locker, _, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(10)).await.unwrap();
    let token = guard.token();

    clock.advance(secs(20)).await;
    let lost = expect_line(&log, "WARN lease lost");
    assert!(
        lost.ends_with(&format!("key=k token={token} held=9.898s cause=\"expired\"")),
        "{lost}"
    );

    locker.revoke("k").await.unwrap();
    assert_eq!(expect_line(&log, "INFO"), "INFO revoked key=k leases=0");
}

#[tokio::test]
async fn unknown_effect_is_logged_with_operation_and_key() {
    let log = Log::start();
    let (locker, faults, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();

    faults.drop_requests(true);
    let extending = spawn({
        let lease = guard.lease().clone();
        async move { lease.extend(secs(20)).await }
    });
    clock.advance(secs(2)).await;
    assert!(extending.await.unwrap().is_err());

    let unknown = expect_line(&log, "DEBUG effect unknown");
    assert!(unknown.contains("operation=\"extend\" key=\"k\" kind=\"unavailable\""), "{unknown}");
}

#[tokio::test]
async fn cancelled_acquire_is_logged() {
    let log = Log::start();
    let (locker, faults, _clock) = manual_locker();

    faults.drop_requests(true);
    drop(poll_times(locker.acquire("k"), 2).await);
    assert_eq!(
        expect_line(&log, "DEBUG acquisition cancelled"),
        "DEBUG acquisition cancelled key=k elapsed=0ns"
    );
}

/// The guard still looks valid when it is released.
#[tokio::test]
async fn loss_discovered_at_release_logs_a_warning() {
    for dropped in [false, true] {
        let log = Log::start();
        let (memory, clock) = MemoryBackend::manual(1);
        let locker = Locker::new(memory.clone());
        let guard = locker.acquire("k").await.unwrap();
        memory.release(guard.key(), guard.id()).await.unwrap();

        if dropped {
            drop(guard);
            clock.settle().await;
        } else {
            assert_eq!(guard.release().await.unwrap(), Release::NotHeld);
        }
        assert!(expect_line(&log, "WARN").contains("over before it was released"));
    }
}

#[test]
fn guard_alive_when_main_returns_logs_a_warning() {
    let log = Log::start();
    let executor = tokio::runtime::Builder::new_current_thread().build().unwrap();
    executor.block_on(async {
        let _guard = Locker::new(MemoryBackend::manual(1).0).acquire("k").await.unwrap();
    });

    drop(executor);
    let warning = expect_line(&log, "WARN left locked");
    assert!(warning.contains("`Locker::shutdown`") && warning.contains("releases=1"), "{warning}");
}

#[tokio::test]
async fn claim_on_a_temporary_election_logs_a_warning() {
    let log = Log::start();
    let (locker, _, _clock) = manual_locker();

    let kept = locker.election("kept");
    assert!(kept.clone().claim().await.unwrap());
    assert!(!locker.election("kept").claim().await.unwrap());
    assert!(kept.resign_ownership().await.unwrap());
    drop(kept);

    assert!(locker.election("temporary").claim().await.unwrap());
    assert!(expect_line(&log, "WARN dropped as the owner").ends_with("key=temporary"));
}

/// Takes leases through each kind of event. Not even the start of an id may appear, at any level.
#[tokio::test]
async fn lease_ids_are_never_logged() {
    let log = Log::start();
    let (locker, faults, clock) = manual_locker();
    let mut ids = Vec::new();

    let guard = locker.lock("kept").ttl(secs(6)).keep_alive().await.unwrap();
    ids.push(guard.id());
    assert!(locker.try_acquire("kept").await.unwrap().is_none());
    clock.advance(secs(5)).await;
    assert_eq!(guard.extend(secs(8)).await.unwrap(), Extension::Extended);
    faults.drop_requests(true);
    clock.advance(secs(30)).await;
    drop(guard);
    clock.advance(secs(5)).await;
    faults.drop_requests(false);

    let guard = locker.lock("revoked").await.unwrap();
    ids.push(guard.id());
    locker.revoke("revoked").await.unwrap();
    drop(guard.release().await);

    let guard = locker.lock("forgotten").ttl(secs(6)).keep_alive().await.unwrap();
    ids.push(guard.id());
    faults.forget_leases(true);
    clock.advance(secs(5)).await;
    drop(guard);

    let guard = locker.lock("unreleased").await.unwrap();
    ids.push(guard.id());
    faults.drop_responses(true);
    drop(poll_times(locker.acquire("cancelled"), 3).await);
    drop(guard);
    clock.advance(secs(70)).await;
    let left = locker.acquire("left");
    drop(poll_times(left, 2).await);
    faults.drop_responses(false);

    let guard = locker.lock("body").await.unwrap();
    ids.push(guard.id());
    let shutdown = spawn(async move { locker.shutdown(ms(1)).await });
    clock.advance(secs(5)).await;
    drop(shutdown.await.unwrap());

    let text = log.lines().join("\n");
    for expected in
        ["acquired", "lease lost", "renewed", "effect unknown", "release unconfirmed", "revoked"]
    {
        assert!(text.contains(expected), "the log has no {expected}: {text}");
    }

    for id in ids {
        let hex = id.expose_hex();
        assert!(!text.contains(&hex[..8]), "{text}");
    }
}

#[tokio::test]
async fn only_the_loss_is_logged_above_debug() {
    let log = Log::start();
    let (memory, _clock) = MemoryBackend::manual(1);
    let locker = Locker::new(memory.clone());

    let guard = locker.acquire("k").await.unwrap();
    memory.release(guard.key(), guard.id()).await.unwrap();
    assert_eq!(guard.extend(secs(20)).await.unwrap(), Extension::Lost);
    drop(guard);

    let lines: Vec<_> = log
        .lines()
        .into_iter()
        .filter(|line| !line.starts_with("SPAN") && !line.starts_with("RECORD"))
        .filter(|line| line.starts_with("WARN") || line.starts_with("INFO"))
        .collect();
    assert_eq!(lines.len(), 1, "normal operation must not log above debug: {lines:?}");
    assert!(lines[0].starts_with("WARN lease lost"));
}

/// Returns the lines that an operator sees at the usual log level.
fn info_and_above(log: &Log) -> Vec<String> {
    let is_visible =
        |line: &String| ["ERROR", "WARN", "INFO"].iter().any(|level| line.starts_with(level));
    log.lines().into_iter().filter(is_visible).collect()
}

#[tokio::test]
async fn failing_campaign_warns_once_per_cause_and_logs_success() {
    let log = Log::start();
    let (locker, faults, clock) = manual_locker();
    let leading = spawn(locker.election("e").lead(async |_| std::future::pending().await));

    for code in ["OOM", "MISCONF"] {
        faults.reject_with(Some(code));
        clock.advance(secs(600)).await;
    }
    faults.reject_with(None);
    clock.advance(secs(10)).await;

    let lines = info_and_above(&log);
    let [oom, misconf, success] = &lines[..] else { panic!("{lines:#?}") };
    assert!(oom.starts_with("WARN campaign failed") && oom.contains("OOM"), "{oom}");
    assert!(
        misconf.starts_with("WARN campaign failed") && misconf.contains("MISCONF"),
        "{misconf}"
    );
    assert!(success.starts_with("INFO leading key=e term="), "{success}");

    let _: &tokio::task::JoinHandle<leasehold::Result<()>> = &leading;
    leading.abort();
}

#[tokio::test]
async fn shutdown_of_leader_and_candidate_logs_only_the_term() {
    let log = Log::start();
    let (memory, clock) = MemoryBackend::manual(1);
    let lockers = [memory.clone(), memory].map(Locker::new);
    let mut tasks = Vec::new();
    for locker in &lockers {
        tasks.push(spawn(locker.election("e").lead(async |_| std::future::pending::<()>().await)));
        clock.settle().await;
    }

    // Stop the candidate first, as in a rolling deployment.
    for locker in lockers.iter().rev() {
        assert!(locker.shutdown(secs(10)).await.is_clean());
    }
    for task in tasks {
        assert!(task.await.unwrap().is_err());
    }

    let lines = info_and_above(&log);
    let [began, ended] = &lines[..] else { panic!("{lines:#?}") };
    let term = began.strip_prefix("INFO leading ").expect(began);
    assert_eq!(*ended, format!("INFO no longer the leader {term}"));
}

#[tokio::test]
async fn campaign_and_claim_log_the_start_and_end_of_each_term() {
    let log = Log::start();
    let election = manual_locker().0.election("e");

    let leadership = election.campaign().await.unwrap();
    let first = leadership.term();
    leadership.resign().await.unwrap();

    assert!(election.claim().await.unwrap() && election.claim().await.unwrap());
    let second = election.owner_term().unwrap();
    election.resign_ownership().await.unwrap();

    let lines = |term| {
        ["leading", "no longer the leader"]
            .map(|message| format!("INFO {message} key=e term={term}"))
    };
    assert_eq!(info_and_above(&log), [lines(first), lines(second)].concat());
}

/// The number was probably meant as milliseconds.
#[test]
fn large_duration_without_a_unit_logs_a_warning() {
    let log = Log::start();
    let read = |text: &str| {
        let lookup = |name: &str| (name == "TTL").then(|| text.to_owned());
        Config::builder().variables(lookup).unwrap().build().unwrap().ttl()
    };

    for unambiguous in ["9999", "30000ms", "30000s"] {
        read(unambiguous);
    }
    assert_eq!(info_and_above(&log), [""; 0]);

    assert_eq!(read("30000").get(), secs(30_000));
    " '30000' ".parse::<Ttl>().unwrap();
    let warning =
        "WARN `30000` has no unit, and is read as seconds (8h 20m): write `30000ms` or `30000s`";
    assert_eq!(info_and_above(&log), vec![format!("{warning} setting=\"ttl\""); 2]);

    #[cfg(feature = "serde")]
    {
        serde_json::from_str::<Config>(r#"{"ttl": "30000"}"#).unwrap();
        assert_eq!(info_and_above(&log)[2..], [warning]);
    }
}

/// Otherwise the mistake would only show at the first request, long after the deployment.
#[test]
fn default_ttl_above_longest_ttl_logs_a_warning_at_startup() {
    let log = Log::start();
    let start = |ttl| {
        let backend = FaultyBackend::new(MemoryBackend::manual(1).0);
        backend.faults.longest_ttl.set(Ttl::new(secs(60)).unwrap()).unwrap();
        let config = Config::builder().max_ttl(secs(120)).ttl(secs(ttl)).build().unwrap();
        drop(Locker::with_config(backend, config));
    };

    start(60);
    assert_eq!(log.lines(), Vec::<String>::new());

    start(61);
    let line = expect_line(&log, "WARN the backend refuses leases of the default ttl");
    assert!(line.contains("`max_ttl`") && line.ends_with(" ttl=61s longest=60s"), "{line}");
}

//! What is written down, at which level, with which fields; and never a lease id.

use leasehold::{Config, Extension, LockBackend, Locker, Release, Ttl};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::Log;

use crate::support::{Faulty, manual, ms, poll_times, secs, spawn};

/// The only line with this beginning.
fn one(log: &Log, begin: &str) -> String {
    let lines: Vec<_> = log.lines().into_iter().filter(|line| line.starts_with(begin)).collect();
    let [line] = &lines[..] else {
        panic!("{begin}: {lines:?} of {:#?}", log.lines());
    };
    line.clone()
}

#[tokio::test]
async fn an_acquisition_is_a_span_and_ends_in_an_event_with_token_and_time() {
    let log = Log::start();
    let (locker, _, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    let token = guard.token();
    assert_eq!(one(&log, "SPAN acquire"), "SPAN acquire key=k");
    assert_eq!(
        one(&log, "DEBUG acquired"),
        format!("DEBUG acquired key=k token={token} elapsed=0ns")
    );
    assert!(locker.try_acquire("k").await.unwrap().is_none());
    let not = one(&log, "DEBUG not acquired");
    assert!(not.contains("key=k outcome=\"held\" reason=lease elapsed=0ns"), "{not}");
    clock.advance(secs(2)).await;
    guard.release().await.unwrap();
    assert_eq!(one(&log, "DEBUG released"), format!("DEBUG released key=k token={token} held=2s"));
    let recorded: Vec<_> =
        log.lines().into_iter().filter(|line| line.starts_with("RECORD")).collect();
    assert!(recorded.contains(&"RECORD outcome=\"granted\"".to_owned()), "{recorded:?}");
    assert!(recorded.contains(&format!("RECORD token={token}")), "{recorded:?}");
}

#[tokio::test]
async fn a_loss_is_a_warning_with_its_cause() {
    let log = Log::start();
    let (locker, _, clock) = manual();
    let guard = locker.lock("k").ttl(secs(10)).await.unwrap();
    let token = guard.token();
    clock.advance(secs(20)).await;
    let lost = one(&log, "WARN lease lost");
    assert!(
        lost.ends_with(&format!("key=k token={token} held=9.898s cause=\"expired\"")),
        "{lost}"
    );
    locker.revoke("k").await.unwrap();
    assert_eq!(one(&log, "INFO"), "INFO revoked key=k leases=0");
}

#[tokio::test]
async fn an_unknown_effect_is_told_with_operation_and_key() {
    let log = Log::start();
    let (locker, faults, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    faults.freeze(true);
    let extending = spawn({
        let lease = guard.lease().clone();
        async move { lease.extend(secs(20)).await }
    });
    clock.advance(secs(2)).await;
    assert!(extending.await.unwrap().is_err());
    let unknown = one(&log, "DEBUG effect unknown");
    assert!(unknown.contains("operation=\"extend\" key=\"k\" kind=\"unavailable\""), "{unknown}");
}

#[tokio::test]
async fn a_cancelled_acquisition_is_said() {
    let log = Log::start();
    let (locker, faults, _clock) = manual();
    faults.freeze(true);
    drop(poll_times(locker.acquire("k"), 2).await);
    assert_eq!(
        one(&log, "DEBUG acquisition cancelled"),
        "DEBUG acquisition cancelled key=k elapsed=0ns"
    );
}

/// Nothing tells the holder before it releases.
#[tokio::test]
async fn a_lease_that_was_over_though_its_holder_believed_in_it_is_a_warning() {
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
        assert!(one(&log, "WARN").contains("over before it was released"));
    }
}

#[test]
fn a_guard_that_lives_when_main_returns_leaves_a_warning() {
    let log = Log::start();
    let executor = tokio::runtime::Builder::new_current_thread().build().unwrap();
    executor.block_on(async {
        let _guard = Locker::new(MemoryBackend::manual(1).0).acquire("k").await.unwrap();
    });
    drop(executor);
    let left = one(&log, "WARN left locked");
    assert!(left.contains("`Locker::shutdown`") && left.contains("releases=1"), "{left}");
}

#[tokio::test]
async fn a_claim_by_a_temporary_election_leaves_a_warning() {
    let log = Log::start();
    let (locker, _, _clock) = manual();
    let kept = locker.election("kept");
    assert!(kept.clone().claim().await.unwrap());
    assert!(!locker.election("kept").claim().await.unwrap());
    assert!(kept.resign_ownership().await.unwrap());
    drop(kept);
    assert!(locker.election("temporary").claim().await.unwrap());
    assert!(one(&log, "WARN dropped as the owner").ends_with("key=temporary"));
}

/// Everything that a lease can go through, at every level: its id is in none of it, not even its
/// beginning.
#[tokio::test]
async fn no_lease_id_is_ever_written() {
    let log = Log::start();
    let (locker, faults, clock) = manual();
    let mut ids = Vec::new();
    let guard = locker.lock("kept").ttl(secs(6)).keep_alive().await.unwrap();
    ids.push(guard.id());
    assert!(locker.try_acquire("kept").await.unwrap().is_none());
    clock.advance(secs(5)).await;
    assert_eq!(guard.extend(secs(8)).await.unwrap(), Extension::Extended);
    faults.freeze(true);
    clock.advance(secs(30)).await;
    drop(guard);
    clock.advance(secs(5)).await;
    faults.freeze(false);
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
    faults.mute(true);
    drop(poll_times(locker.acquire("cancelled"), 3).await);
    drop(guard);
    clock.advance(secs(70)).await;
    let left = locker.acquire("left");
    drop(poll_times(left, 2).await);
    faults.mute(false);
    let guard = locker.lock("body").await.unwrap();
    ids.push(guard.id());
    let ending = spawn(async move { locker.shutdown(ms(1)).await });
    clock.advance(secs(5)).await;
    drop(ending.await.unwrap());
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
async fn the_levels_are_those_of_the_documentation() {
    let log = Log::start();
    let (memory, _clock) = MemoryBackend::manual(1);
    let locker = Locker::new(memory.clone());
    let guard = locker.acquire("k").await.unwrap();
    memory.release(guard.key(), guard.id()).await.unwrap();
    assert_eq!(guard.extend(secs(20)).await.unwrap(), Extension::Lost);
    drop(guard);
    let levels: Vec<_> = log
        .lines()
        .into_iter()
        .filter(|line| !line.starts_with("SPAN") && !line.starts_with("RECORD"))
        .filter(|line| line.starts_with("WARN") || line.starts_with("INFO"))
        .collect();
    assert_eq!(levels.len(), 1, "an ordinary day says nothing aloud: {levels:?}");
    assert!(levels[0].starts_with("WARN lease lost"));
}

/// What a person reads: no details.
fn aloud(log: &Log) -> Vec<String> {
    let aloud = |line: &String| ["ERROR", "WARN", "INFO"].iter().any(|it| line.starts_with(it));
    log.lines().into_iter().filter(aloud).collect()
}

#[tokio::test]
async fn a_campaign_that_fails_again_and_again_is_a_warning_for_each_cause_and_one_word_at_its_end()
{
    let log = Log::start();
    let (locker, faults, clock) = manual();
    let leading = spawn(locker.election("e").lead(async |_| std::future::pending().await));
    for code in ["OOM", "MISCONF"] {
        faults.refuse(Some(code));
        clock.advance(secs(600)).await;
    }
    faults.refuse(None);
    clock.advance(secs(10)).await;
    let said = aloud(&log);
    let [full, broken, over] = &said[..] else { panic!("{said:#?}") };
    assert!(full.starts_with("WARN campaign failed") && full.contains("OOM"), "{full}");
    assert!(broken.starts_with("WARN campaign failed") && broken.contains("MISCONF"), "{broken}");
    assert!(over.starts_with("INFO leading key=e term="), "{over}");
    let _: &tokio::task::JoinHandle<leasehold::Result<()>> = &leading;
    leading.abort();
}

#[tokio::test]
async fn the_shutdown_of_a_leader_and_of_a_candidate_says_only_who_has_led() {
    let log = Log::start();
    let (memory, clock) = MemoryBackend::manual(1);
    let lockers = [memory.clone(), memory].map(Locker::new);
    let mut running = Vec::new();
    for locker in &lockers {
        running
            .push(spawn(locker.election("e").lead(async |_| std::future::pending::<()>().await)));
        clock.settle().await;
    }
    // The candidate first, as in a rolling deployment.
    for locker in lockers.iter().rev() {
        assert!(locker.shutdown(secs(10)).await.is_clean());
    }
    for ended in running {
        assert!(ended.await.unwrap().is_err());
    }
    let said = aloud(&log);
    let [began, ended] = &said[..] else { panic!("{said:#?}") };
    let term = began.strip_prefix("INFO leading ").expect(began);
    assert_eq!(*ended, format!("INFO no longer the leader {term}"));
}

#[tokio::test]
async fn each_term_of_a_campaign_or_a_claim_is_logged_at_its_beginning_and_its_end() {
    let log = Log::start();
    let election = manual().0.election("e");
    let leadership = election.campaign().await.unwrap();
    let first = leadership.term();
    leadership.resign().await.unwrap();
    assert!(election.claim().await.unwrap() && election.claim().await.unwrap());
    let second = election.owner_term().unwrap();
    election.resign_ownership().await.unwrap();
    let lines =
        |term| ["leading", "no longer the leader"].map(|it| format!("INFO {it} key=e term={term}"));
    assert_eq!(aloud(&log), [lines(first), lines(second)].concat());
}

#[test]
fn a_duration_that_may_be_meant_as_milliseconds_is_a_warning_wherever_it_is_read() {
    let log = Log::start();
    let read = |text: &str| {
        let lookup = |name: &str| (name == "TTL").then(|| text.to_owned());
        Config::builder().variables(lookup).unwrap().build().unwrap().ttl()
    };
    for clear in ["9999", "30000ms", "30000s"] {
        read(clear);
    }
    assert_eq!(aloud(&log), [""; 0]);

    assert_eq!(read("30000").get(), secs(30_000));
    " '30000' ".parse::<Ttl>().unwrap();
    let warning =
        "WARN `30000` has no unit, and is read as seconds (8h 20m): write `30000ms` or `30000s`";
    assert_eq!(aloud(&log), vec![format!("{warning} setting=\"ttl\""); 2]);
    #[cfg(feature = "serde")]
    {
        serde_json::from_str::<Config>(r#"{"ttl": "30000"}"#).unwrap();
        assert_eq!(aloud(&log)[2..], [warning]);
    }
}

/// Else it shows with the first call, when the service has long been said to be running.
#[test]
fn a_default_ttl_that_the_backend_refuses_is_said_at_the_start() {
    let log = Log::start();
    let start = |ttl| {
        let backend = Faulty::new(MemoryBackend::manual(1).0);
        backend.faults.longest_ttl.set(Ttl::new(secs(60)).unwrap()).unwrap();
        let config = Config::builder().max_ttl(secs(120)).ttl(secs(ttl)).build().unwrap();
        drop(Locker::with_config(backend, config));
    };
    start(60);
    assert_eq!(log.lines(), Vec::<String>::new());
    start(61);
    let line = one(&log, "WARN the backend refuses leases of the default ttl");
    assert!(line.contains("`max_ttl`") && line.ends_with(" ttl=61s longest=60s"), "{line}");
}

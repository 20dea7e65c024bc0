//! Tests requests whose TTL exceeds `failover_wait`.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{ContentionReason, ErrorKind, Locker, Runtime};
use leasehold_postgres::{FailoverCause, Severity};
use leasehold_test_servers::{Log, PostgresServer};

use crate::support::{
    Database, LONG, RUNTIME, SECOND, connect, execute, expect_granted, expect_in_time,
    lenient_config, request, wait_for_replay, wait_for_waiters, wait_until,
};
use crate::upgrade::SCHEMA_4;

pub(crate) const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
pub(crate) const DAY: Duration = Duration::from_hours(24);

/// Simulates a restore, whose pause counts from the next call.
pub(crate) const LOSE_LEASES: &str =
    r#"UPDATE leasehold.meta SET timeline = '{"pending": "restore"}', failover_wait = '1ms'"#;

/// Moves the stored times of the last pause back.
pub(crate) async fn age_pause(url: &str, by: Duration) {
    let by = by.as_micros();
    let sql = format!(
        "UPDATE leasehold.meta SET closed_until = closed_until - {by},
            timeline = leasehold.origin() || jsonb_set(leasehold.history(timeline), '{{began}}',
                to_jsonb((leasehold.last_loss()).began - {by}))::text"
    );
    execute(url, &sql).await;
}

/// Asserts that `text` names the pause after a promotion, and its remedy.
#[track_caller]
fn assert_explains_promotion(text: &str) {
    for part in ["a standby was promoted", "its own TTL", "leasehold.meta SET closed_until = 0"] {
        assert!(text.contains(part), "`{part}` is not in: {text}");
    }
}

#[tokio::test]
async fn switchover_refuses_a_ttl_of_a_day_for_five_minutes_and_says_so() {
    let log = Log::start();
    let mut primary = PostgresServer::start();
    connect(primary.url()).await;
    let standby = PostgresServer::standby_of(&primary);
    wait_for_replay(&primary, &standby).await;
    primary.stop();
    standby.promote();

    // The backend's task runs on this thread, where the log is captured.
    let url = standby.url();
    let backend = lenient_config(&url).runtime(Runtime::tokio()).connect().await.unwrap();
    let locker = Locker::new(backend);
    let try_lock = |ttl| locker.lock("a").ttl(ttl).fail_fast().acquire();
    assert_explains_promotion(&try_lock(LONG).await.unwrap_err().to_string());
    assert!(locker.health().await.unwrap().granted_ttl.is_zero());
    assert_explains_promotion(&log.take().concat());

    age_pause(&url, MINUTE).await;
    let error = try_lock(DAY).await.unwrap_err();
    assert!((MINUTE * 3..=MINUTE * 4).contains(&error.retry_after().unwrap()), "{error}");
    assert!(error.to_string().contains("use a TTL of at most 1m"), "{error}");
    assert_explains_promotion(&error.to_string());
    assert_explains_promotion(&log.take().concat());

    let health = Locker::new(connect(&url).await).health().await.unwrap();
    assert!((MINUTE * 3..=MINUTE * 4).contains(&health.quarantine), "{health:?}");
    assert_explains_promotion(&health.explanation.unwrap());
    assert!(health.granted_ttl >= MINUTE);
    try_lock(health.granted_ttl).await.unwrap().finish().await.unwrap();

    let found = lenient_config(&url).preflight().await.unwrap().remove(0);
    assert_eq!((found.check, found.severity), ("lock", Severity::Warn));
    assert_explains_promotion(&found.to_string());
    assert_eq!(log.count("grants new locks again"), 0);

    age_pause(&url, MINUTE * 4).await;
    try_lock(DAY).await.unwrap().finish().await.unwrap();
    let health = locker.health().await.unwrap();
    assert_eq!((health.quarantine, health.explanation), (Duration::ZERO, None));
    assert_eq!(log.count("grants new locks again"), 1);
    let findings = lenient_config(&url).preflight().await.unwrap();
    assert!(findings.iter().all(|finding| finding.check != "lock"), "{findings:?}");
}

#[tokio::test]
async fn failover_wait_above_five_minutes_holds_for_every_ttl() {
    let url = Database::new().url();
    let locker = Locker::new(connect(&url).await);
    let try_lock = |ttl| locker.lock("a").ttl(ttl).fail_fast().acquire();
    execute(&url, &LOSE_LEASES.replace("1ms", "1 hour")).await;
    locker.health().await.unwrap();

    age_pause(&url, MINUTE * 50).await;
    for ttl in [SECOND, DAY] {
        let error = try_lock(ttl).await.unwrap_err();
        assert!((MINUTE * 9..=MINUTE * 10).contains(&error.retry_after().unwrap()), "{error}");
    }

    age_pause(&url, MINUTE * 10).await;
    try_lock(DAY).await.unwrap().finish().await.unwrap();
}

#[tokio::test]
async fn schema_4_refuses_the_whole_ttl_and_says_so_until_its_upgrade() {
    let url = Database::new().url();
    execute(&url, &format!("{SCHEMA_4} {LOSE_LEASES}")).await;
    let locker = Locker::new(lenient_config(&url).without_install().connect().await.unwrap());
    let try_lock = || locker.lock("a").ttl(DAY).fail_fast().acquire();

    age_pause(&url, HOUR).await;
    let error = try_lock().await.unwrap_err();
    assert!(error.retry_after().unwrap() > HOUR * 22, "{error}");
    assert!(error.to_string().contains("its own TTL"), "{error}");
    let health = locker.health().await.unwrap();
    assert!(health.quarantine > DAY && health.granted_ttl >= HOUR, "{health:?}");

    connect(&url).await;
    try_lock().await.unwrap().finish().await.unwrap();
}

#[tokio::test]
async fn point_in_time_recovery_pauses_from_its_first_call() {
    for had_standby in [false, true] {
        let primary = PostgresServer::start();
        connect(primary.url()).await;
        let mut copy = PostgresServer::standby_of(&primary);
        if had_standby {
            wait_for_replay(&primary, &copy).await;
            connect(primary.url()).await;
            wait_for_replay(&primary, &copy).await;
        }

        copy.stop();
        copy.remove_standby_signal();
        copy.write("data/recovery.signal", "");
        copy.write("data/postgresql.auto.conf", "restore_command = 'false'");
        copy.start_again();
        let has_recovered = || async { copy.sql("SELECT pg_is_in_recovery()") == "f" };
        wait_until("the recovery ends", has_recovered).await;

        let switched = copy.sql("SELECT leasehold.clock()");
        let health = connect(copy.url()).await.health().await.unwrap();
        assert_eq!(health.last_failover.unwrap().cause, FailoverCause::Promotion);
        let is_whole = format!("SELECT closed_until >= {switched} + 30000000 FROM leasehold.meta");
        assert_eq!(copy.sql(&is_whole), "t", "had_standby: {had_standby}");
    }
}

/// The schema's owner has no privileges, but knows from a checkpoint when the recovery ended.
#[tokio::test]
async fn point_in_time_recovery_that_streams_pauses_from_its_first_call() {
    let primary = PostgresServer::start();
    primary.sql("CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO app");
    connect(primary.url_of("app", "postgres")).await;
    let mut copy = PostgresServer::standby_of(&primary);
    copy.sql("ALTER SYSTEM SET recovery_target_name = 'target'");
    copy.sql("ALTER SYSTEM SET recovery_target_action = 'promote'");
    copy.restart();
    wait_for_replay(&primary, &copy).await;

    primary.sql("SELECT pg_create_restore_point('target')");
    primary.sql("CHECKPOINT");
    let has_recovered = || async { copy.sql("SELECT pg_is_in_recovery()") == "f" };
    wait_until("the recovery ends", has_recovered).await;
    copy.sql("CHECKPOINT");
    let is_known = || async { copy.sql("SET ROLE app; SELECT leasehold.primary_for() > '0'") };
    wait_until("the promotion is in the past", || async { is_known().await.ends_with('t') }).await;

    let switched = copy.sql("SELECT leasehold.clock()");
    connect(copy.url_of("app", "postgres")).await.health().await.unwrap();
    let is_whole = format!("SELECT closed_until >= {switched} + 30000000 FROM leasehold.meta");
    assert_eq!(copy.sql(&is_whole), "t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_lease_ends_before_its_key_is_granted_again() {
    const TTL: Duration = Duration::from_secs(8);
    let mut primary = PostgresServer::start();
    let partitioned = Locker::new(connect(primary.url()).await);
    primary.sql("UPDATE leasehold.meta SET failover_wait = '1s'");
    let mut standby = PostgresServer::standby_of(&primary);

    standby.kill();
    let lost = partitioned.lock("a").ttl(TTL).await.unwrap();
    primary.kill();
    standby.start_again();
    standby.promote();

    let locker = Locker::new(connect(standby.url()).await);
    let next = locker.lock("a").ttl(TTL).wait(LONG).await.unwrap();
    assert!(!lost.is_valid() && next.token() > lost.token());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_and_preflight_show_the_wait_until_an_operator_ends_it() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    let locker = Locker::new(backend.clone());
    let held = request("held", HOUR);
    expect_granted(&backend, &held).await;
    let handover = locker.lock("moving").ttl(HOUR).await.unwrap().detach().await.unwrap();

    execute(&url, LOSE_LEASES).await;
    let _short = locker.lock("short").ttl(SECOND).wait(LONG).await.unwrap();
    expect_granted(&backend, &held).await;
    assert!(locker.health().await.unwrap().granted_ttl >= SECOND);

    // Alone, and in one batch.
    let try_lock = |key| locker.lock(key).ttl(HOUR).fail_fast().acquire();
    let mut errors = vec![try_lock("a").await.unwrap_err()];
    errors
        .extend(join_all(["b", "c", "d"].map(try_lock)).await.into_iter().map(Result::unwrap_err));
    errors.push(locker.resume(handover).ttl(HOUR).fail_fast().acquire().await.unwrap_err());
    for error in errors {
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        assert_eq!(error.held().unwrap().reason, ContentionReason::Quarantine);
        assert!((MINUTE * 4..MINUTE * 5).contains(&error.retry_after().unwrap()), "{error}");
        assert!(error.to_string().contains("restored or copied"), "{error}");
    }

    // A higher `failover_wait` does not move the time of the failover.
    execute(&url, "UPDATE leasehold.meta SET failover_wait = '2 hours'").await;
    try_lock("a").await.unwrap_err();

    let health = backend.health().await.unwrap();
    assert!((MINUTE * 4..MINUTE * 5).contains(&health.quarantine), "{health:?}");
    assert_eq!(health.last_failover.unwrap().cause, FailoverCause::Restore);
    let found = lenient_config(&url).preflight().await.unwrap();
    let found = found.iter().find(|finding| finding.check == "lock").unwrap();
    assert_eq!(found.severity, Severity::Warn);
    assert!(found.reason.contains("or copied, so a request waits until its own TTL"), "{found}");

    execute(&url, &found.remedy[found.remedy.find("UPDATE").unwrap()..]).await;
    let _long = try_lock("a").await.unwrap();
    let health = backend.health().await.unwrap();
    assert!(health.quarantine.is_zero() && health.last_failover.is_none(), "{health:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_waiters_neither_delay_a_short_one_nor_flood_the_server() {
    let database = Database::new();
    let relay = database.relay();
    let other = connect(database.url()).await;
    let locker = Locker::new(connect(relay.url()).await);
    execute(&database.url(), LOSE_LEASES).await;
    let holder = Locker::new(other.clone()).lock("a").ttl(SECOND).keep_alive().await.unwrap();

    let wait = |ttl| tokio::spawn(locker.lock("a").ttl(ttl).wait(HOUR));
    let long = [wait(HOUR), wait(HOUR), wait(HOUR)];
    // After a second, the first of them polls at most every 100 ms.
    RUNTIME.sleep(SECOND).await;
    let (began, before) = (RUNTIME.now(), relay.round_trips());
    RUNTIME.sleep(SECOND).await;
    let polls = u128::try_from(relay.round_trips() - before).unwrap();
    assert!(polls <= RUNTIME.now().since(began).as_millis() / 50, "{polls}");

    let short = wait(SECOND);
    wait_for_waiters(&other, holder.key(), 1).await;
    holder.finish().await.unwrap();
    drop(expect_in_time("the short request is granted", short).await.unwrap().unwrap());
    assert!(long.iter().all(|waiter| !waiter.is_finished()));

    execute(&database.url(), "UPDATE leasehold.meta SET closed_until = 0").await;
    let granted = long.map(async |waiter| waiter.await.unwrap().unwrap().finish().await.unwrap());
    expect_in_time("the long requests are granted", join_all(granted)).await;
}

#[tokio::test]
async fn zero_failover_wait_turns_the_wait_off() {
    let url = Database::new().url();
    let backend = connect(&url).await;

    execute(&url, "UPDATE leasehold.meta SET timeline = '0', failover_wait = '0'").await;
    expect_granted(&backend, &request("a", HOUR)).await;
}

//! Tests leases that outlast the pause after a failover, and so need confirmations.
//!
//! Each holder has a clock that the test moves ahead. Its tasks run on the test's thread, so a step
//! without a following `await` is a freeze.

use std::{sync::Arc, time::Duration};

use leasehold::{
    __internal::{lease_deadline, with_clock},
    Clock, Guard, Locker, Loss, Runtime, Sleep, Timestamp,
};
use leasehold_postgres::{BACKEND_SQL, PostgresConfig};
use leasehold_test_servers::PostgresServer;
use tokio::sync::watch;

use crate::{
    long_ttls::{DAY, MINUTE, age_pause},
    support::{
        Database, LONG, RUNTIME, connect, execute, expect_in_time, lenient_config, wait_for_replay,
        wait_until,
    },
    upgrade::SCHEMA_4,
};

pub(crate) const NOTE_STANDBY: &str = r#"UPDATE leasehold.meta SET timeline = leasehold.origin()
    || (leasehold.history(timeline) || '{"had_standby": true}')::text"#;

/// Real time, plus what the test has skipped.
#[derive(Debug, Default)]
struct SkippingClock(watch::Sender<Duration>);

impl Clock for SkippingClock {
    fn now(&self) -> Timestamp {
        RUNTIME.now() + *self.0.borrow()
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        let mut skipped = self.0.subscribe();
        Box::pin(async move {
            loop {
                let real_deadline = deadline.before(*skipped.borrow_and_update());
                tokio::select! {
                    () = RUNTIME.sleep_until(real_deadline) => return,
                    Ok(()) = skipped.changed() => {}
                }
            }
        })
    }
}

struct Holder {
    locker: Locker,
    clock: Arc<SkippingClock>,
}

impl Holder {
    async fn connect(url: impl Into<String>) -> Self {
        Self::with(lenient_config(url)).await
    }

    async fn with(config: PostgresConfig) -> Self {
        let clock = Arc::new(SkippingClock::default());
        let runtime = with_clock(Runtime::tokio(), Arc::<SkippingClock>::clone(&clock));
        let backend = config.runtime(runtime).connect().await.unwrap();
        Self { locker: Locker::new(backend), clock }
    }

    async fn lock(&self, key: &str) -> Guard {
        self.locker.lock(key).ttl(DAY).wait(LONG).await.unwrap()
    }

    fn skip(&self, time: Duration) {
        self.clock.0.send_modify(|skipped| *skipped += time);
    }

    /// How long the guard would stay valid if the holder froze now.
    fn time_left(&self, guard: &Guard) -> Duration {
        lease_deadline(guard).since(self.clock.now())
    }

    /// Lets a confirmation fall due, and waits until one lasts for this limit.
    async fn expect_confirmed(&self, guard: &Guard, limit: Duration) {
        let before = lease_deadline(guard);
        self.skip(MINUTE);
        let is_confirmed = || async {
            lease_deadline(guard) != before
                && (limit * 9 / 10..limit).contains(&self.time_left(guard))
        };
        wait_until("the lease is confirmed", is_confirmed).await;
    }
}

async fn database_with_former_standby() -> Database {
    let database = Database::new();
    execute(&database.url(), &format!("{BACKEND_SQL} {NOTE_STANDBY}")).await;
    database
}

#[tokio::test]
async fn absent_holder_gives_up_a_lost_lease_before_the_pause_ends() {
    let mut primary = PostgresServer::start();
    let frozen = Holder::connect(primary.url()).await;
    let partitioned = Holder::connect(primary.url()).await;
    let mut standby = PostgresServer::standby_of(&primary);
    wait_for_replay(&primary, &standby).await;
    drop(frozen.lock("notices the standby").await);

    standby.kill();
    let fixed = frozen.lock("fixed").await;
    let renewed = partitioned.locker.lock("renewed").ttl(DAY).keep_alive().await.unwrap();
    let handover = frozen.lock("resumed").await.detach().await.unwrap();
    let resumed = frozen.locker.resume(handover).ttl(DAY).await.unwrap();
    let extended = frozen.locker.lock("extended").ttl(LONG).await.unwrap();
    extended.extend(DAY).await.unwrap().or_lost().unwrap();
    primary.kill();
    standby.start_again();
    standby.promote();

    let rival = Locker::new(connect(standby.url()).await);
    let try_lock = |key| rival.lock(key).ttl(DAY).fail_fast().acquire();
    age_pause(&standby.url(), MINUTE * 3).await;
    frozen.skip(MINUTE * 3);
    partitioned.skip(MINUTE * 3);
    assert!(try_lock("fixed").await.unwrap_err().retry_after().unwrap() <= MINUTE * 2);
    assert!([&fixed, &renewed, &resumed, &extended].iter().all(|guard| guard.is_valid()));

    frozen.skip(MINUTE * 2);
    for guard in [&fixed, &resumed, &extended] {
        assert!(!guard.is_valid(), "{}", guard.key());
        assert_eq!(guard.loss(), Some(Loss::Unconfirmed));
    }

    partitioned.skip(MINUTE * 2);
    expect_in_time("the holder is notified", renewed.lost_token().cancelled_owned()).await;
    assert_eq!(renewed.loss(), Some(Loss::Unconfirmed));

    age_pause(&standby.url(), MINUTE * 2).await;
    assert!(try_lock("fixed").await.unwrap().token() > fixed.token());
}

#[tokio::test]
async fn holder_keeps_only_the_leases_that_the_promoted_standby_has() {
    let mut primary = PostgresServer::start();
    connect(primary.url()).await;
    let mut standby = PostgresServer::standby_of(&primary);
    wait_for_replay(&primary, &standby).await;
    let (first, second) = (primary.port(), standby.port());
    let both = format!("postgres://postgres@127.0.0.1:{first},127.0.0.1:{second}/postgres");
    let holder = Holder::connect(both).await;
    let replicated = holder.lock("replicated").await;
    wait_for_replay(&primary, &standby).await;

    standby.kill();
    let lost = holder.locker.lock("lost").ttl(DAY).min_hold(DAY / 2).await.unwrap();
    primary.kill();
    standby.start_again();
    standby.promote();

    assert_eq!(expect_in_time("the loss is noticed", lost.lost()).await, Loss::Refused);
    for _ in 0..6 {
        holder.expect_confirmed(&replicated, MINUTE * 5).await;
    }

    // The minimum hold outlasts the pause.
    let rival = Locker::new(connect(standby.url()).await);
    wait_until("the hold is restored", || async { rival.is_locked("lost").await.is_ok() }).await;
    age_pause(&standby.url(), MINUTE * 5).await;
    for key in ["replicated", "lost"] {
        let error = rival.lock(key).ttl(DAY).fail_fast().acquire().await.unwrap_err();
        assert!(error.is_contended(), "{error}");
    }
    replicated.finish().await.unwrap();
}

#[tokio::test]
async fn healthy_holder_keeps_its_leases_through_a_new_standby_and_a_restart() {
    let mut primary = PostgresServer::start();
    let holder = Holder::connect(primary.url()).await;
    let fixed = holder.lock("fixed").await;
    let renewed = holder.locker.lock("renewed").ttl(DAY).keep_alive().await.unwrap();
    holder.skip(MINUTE * 60);

    let standby = PostgresServer::standby_of(&primary);
    wait_for_replay(&primary, &standby).await;
    holder.expect_confirmed(&fixed, MINUTE * 5).await;

    primary.stop();
    holder.skip(MINUTE);
    primary.start_again();
    for _ in 0..3 {
        holder.expect_confirmed(&fixed, MINUTE * 5).await;
        holder.expect_confirmed(&renewed, MINUTE * 5).await;
    }

    for guard in [fixed, renewed] {
        assert!(guard.remaining() > DAY * 9 / 10);
        guard.finish().await.unwrap();
    }
}

#[tokio::test]
async fn lease_needs_no_confirmation_without_a_standby_or_without_a_pause() {
    let no_pause = format!("{NOTE_STANDBY}, failover_wait = '0'");
    for setup in ["", &no_pause] {
        let database = Database::new();
        execute(&database.url(), &format!("{BACKEND_SQL} {setup}")).await;
        let relay = database.relay();
        let holder = Holder::connect(relay.url()).await;
        let guard = holder.lock("a").await;

        relay.partition();
        holder.skip(DAY / 2);
        assert_eq!(guard.loss(), None, "{setup}");
        assert_eq!(lease_deadline(&guard), guard.valid_until());
    }
}

#[tokio::test]
async fn change_of_failover_wait_applies_from_the_next_confirmation() {
    let url = database_with_former_standby().await.url();
    let holder = Holder::connect(&url).await;
    let guard = holder.lock("a").await;

    execute(&url, "UPDATE leasehold.meta SET failover_wait = '1 hour'").await;
    holder.expect_confirmed(&guard, MINUTE * 60).await;
    holder.skip(MINUTE * 50);
    assert!(guard.is_valid());

    execute(&url, "UPDATE leasehold.meta SET failover_wait = '30s'").await;
    holder.expect_confirmed(&guard, MINUTE * 5).await;
    holder.skip(MINUTE * 5);
    assert_eq!(guard.loss(), Some(Loss::Unconfirmed));
}

#[tokio::test]
async fn unconfirmed_lease_is_released_once_the_server_is_reachable() {
    let database = database_with_former_standby().await;
    let relay = database.relay();
    let holder = Holder::connect(relay.url()).await;
    let guard = holder.lock("a").await;

    relay.partition();
    holder.skip(MINUTE * 5);
    assert_eq!(guard.loss(), Some(Loss::Unconfirmed));
    drop(guard);

    relay.heal();
    relay.disconnect();
    let rival = Locker::new(connect(database.url()).await);
    rival.lock("a").wait(LONG).await.unwrap().finish().await.unwrap();
}

/// Schema 4 waits for the whole TTL after a failover.
#[tokio::test]
async fn lease_needs_confirmations_only_after_the_upgrade_from_schema_4() {
    let url = Database::new().url();
    execute(&url, &format!("{SCHEMA_4} {NOTE_STANDBY}")).await;
    let holder = Holder::with(lenient_config(&url).without_install()).await;

    let guard = holder.lock("a").await;
    holder.skip(MINUTE * 60);
    assert!(guard.is_valid());

    execute(&url, BACKEND_SQL).await;
    holder.expect_confirmed(&guard, MINUTE * 5).await;
}

/// As behind a pooler, or after a restore in place. The server has no standby.
#[tokio::test]
async fn holder_notices_a_loss_on_a_connection_that_stays_open() {
    let url = Database::new().url();
    let holder = Holder::connect(&url).await;
    let guard = holder.lock("a").await;

    let restore = r#"DELETE FROM leasehold.claims;
        UPDATE leasehold.meta SET timeline = '{"pending": "restore"}'"#;
    execute(&url, restore).await;
    holder.skip(Duration::from_secs(5));
    assert_eq!(expect_in_time("the loss is noticed", guard.lost()).await, Loss::Refused);
}

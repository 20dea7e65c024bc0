//! Tests minimum holds and the marks of jobs whose commits a failover has lost.

use std::time::Duration;

use leasehold::{Config, ContentionReason, Downgrade, JobOutcome, Locker, Result};
use leasehold_test_servers::PostgresServer;
use tokio::sync::oneshot;

use crate::support::{
    Database, LONG, SECOND, connect, execute, expect_in_time, query_i64, session, wait_for_replay,
    wait_for_waiters, wait_until,
};

const HOUR: Duration = Duration::from_secs(3_600);
const FAILOVER_WAIT: Duration = Duration::from_secs(8);

struct Servers {
    primary: PostgresServer,
    standby: PostgresServer,
}

impl Servers {
    async fn start() -> Self {
        let primary = PostgresServer::start();
        connect(primary.url()).await;
        let seconds = FAILOVER_WAIT.as_secs();
        primary.sql(&format!("UPDATE leasehold.meta SET failover_wait = '{seconds}s'"));
        Self { standby: PostgresServer::standby_of(&primary), primary }
    }

    async fn connect_locker(&self) -> Locker {
        let ports = [self.primary.port(), self.standby.port()];
        let url = format!("postgres://postgres@127.0.0.1:{},127.0.0.1:{}", ports[0], ports[1]);
        let config = Config::builder().ttl(FAILOVER_WAIT).op_timeout(FAILOVER_WAIT / 4);
        Locker::with_config(connect(url).await, config.wait(LONG).build().unwrap())
    }

    /// The standby gets all commits so far, and no later one.
    async fn stop_replication(&mut self) {
        wait_for_replay(&self.primary, &self.standby).await;
        self.standby.kill();
    }

    fn fail_over(&mut self) {
        self.primary.kill();
        self.standby.start_again();
        self.standby.promote();
    }
}

async fn has_run(locker: &Locker, id: &str) -> bool {
    let outcome = locker.job("bill", HOUR).once(id, async |_| Result::<()>::Ok(())).await;
    matches!(outcome.unwrap(), JobOutcome::Ran(_))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_is_not_repeated_if_a_connected_host_has_seen_its_mark() {
    let mut servers = Servers::start().await;
    let witness = servers.connect_locker().await;
    // This host can't reach the new primary.
    let author = Locker::new(connect(servers.primary.url()).await);

    servers.stop_replication().await;
    assert!(has_run(&author, "first").await);
    assert!(!has_run(&witness, "first").await);
    servers.fail_over();

    let newcomer = servers.connect_locker().await;
    assert!(!has_run(&newcomer, "first").await);
    assert!(has_run(&newcomer, "second").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_holds_are_restored_but_revoked_ones_and_live_leases_are_left() {
    let mut servers = Servers::start().await;
    let locker = servers.connect_locker().await;
    let hold = async |key| locker.lock(key).ttl(HOUR).min_hold(HOUR).await.unwrap();

    hold("swept").await.finish().await.unwrap();
    locker.revoke("swept").await.unwrap();
    let rows = "SELECT count(*) FROM leasehold.claims";
    wait_until("the claim is swept", || async { servers.primary.sql(rows) == "0" }).await;
    hold("revoked").await.finish().await.unwrap();
    locker.revoke("revoked").await.unwrap();
    let live = hold("live").await;
    let release_lost = hold("release lost").await;
    let blocker = locker.acquire("waited").await.unwrap();
    let waiter = tokio::spawn(locker.lock("waited").min_hold(HOUR).wait(LONG));
    wait_for_waiters(&connect(servers.primary.url()).await, blocker.key(), 1).await;

    servers.stop_replication().await;
    release_lost.finish().await.unwrap();
    blocker.finish().await.unwrap();
    waiter.await.unwrap().unwrap().finish().await.unwrap();
    locker.lock_all(["a", "b"]).min_hold(HOUR).await.unwrap().finish().await.unwrap();
    servers.fail_over();

    let other = servers.connect_locker().await;
    for key in ["swept", "revoked"] {
        other.acquire(key).await.unwrap().finish().await.unwrap();
    }
    for key in ["release lost", "waited", "a", "b"] {
        let leases = other.inspect(key).await.unwrap().leases;
        let hold = leases.iter().find(|lease| lease.released).unwrap_or_else(|| panic!("{key}"));
        assert!((HOUR - LONG * 2..HOUR - SECOND).contains(&hold.remaining), "{key}: {hold:?}");

        let error = other.lock(key).fail_fast().await.unwrap_err();
        assert_eq!(error.held().unwrap().reason, ContentionReason::Lease, "{key}");
    }
    live.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_is_restored_as_it_was_downgraded_and_only_once() {
    let mut servers = Servers::start().await;
    let locker = servers.connect_locker().await;
    servers.primary.sql("UPDATE leasehold.meta SET failover_wait = '10min'");
    servers.stop_replication().await;
    let mut writer = locker.write("a").min_hold(HOUR).await.unwrap();
    assert_eq!(writer.downgrade().await.unwrap(), Downgrade::Downgraded);
    writer.finish().await.unwrap();
    servers.fail_over();

    let server = &servers.standby;
    let readers = "SELECT count(*) FROM leasehold.claims WHERE lim IS NULL";
    wait_until("the hold is restored", || async { server.sql(readers) == "1" }).await;

    // As after a revocation and a sweep. Then a call fails.
    server.sql("DELETE FROM leasehold.claims");
    server.sql("ALTER TABLE leasehold.meta RENAME TO gone");
    locker.health().await.unwrap_err();
    server.sql("ALTER TABLE leasehold.gone RENAME TO meta");
    wait_until("the locker is connected", || async { locker.health().await.is_ok() }).await;
    // A `restore` would have been sent with or before this call.
    locker.health().await.unwrap();
    assert_eq!(server.sql(readers), "0");
}

/// The server loses the mark without a pause, so that no process restores its copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_host_skips_a_period_whose_mark_it_has_seen() {
    let url = Database::new().url();
    let author = Locker::new(connect(&url).await);
    let waiter = Locker::new(connect(&url).await);
    let (began, has_begun) = oneshot::channel();
    let (end, may_end) = oneshot::channel::<()>();

    let mut signals = Some((began, may_end));
    let work = author.job("bill", HOUR).once("first", |_| {
        let (began, may_end) = signals.take().unwrap();
        began.send(()).unwrap();
        may_end
    });
    let wait = async {
        has_begun.await.unwrap();
        has_run(&waiter, "first").await
    };
    let lose_mark = async {
        let watcher = session(&url).await;
        let copies = "SELECT count(*) FROM leasehold.claims WHERE open AND state = 'released'";
        wait_until("the mark is copied", || async { query_i64(&watcher, copies).await == 2 }).await;
        execute(&url, "DELETE FROM leasehold.claims WHERE key = 'bill:first'").await;
        end.send(()).unwrap();
    };

    let all = async { tokio::join!(work, wait, lose_mark) };
    let (outcome, is_repeated, ()) = expect_in_time("both hosts are done", all).await;
    assert!(matches!(outcome, Ok(JobOutcome::Ran(_))) && !is_repeated);
}

//! Tests periodic jobs on real servers.

use std::{
    sync::mpsc,
    time::{Duration, UNIX_EPOCH},
};

use futures::{
    executor::block_on,
    future::{join_all, ready},
};
use leasehold::{JobOutcome, Locker, Runtime};
use leasehold_postgres::PostgresBackend;
use leasehold_redis::{PlainRedis, RedisBackend};
use leasehold_test_servers::{PostgresServer, RedisServer, Relay, until};

use super::connect;
use crate::support::TestEnv;

const PERIOD: Duration = Duration::from_secs(120);

async fn run_once(locker: &Locker, id: &str) -> JobOutcome<Result<(), String>> {
    locker.job("report", PERIOD).once(id, async |_| Ok(())).await.unwrap()
}

async fn assert_one_caller_runs(callers: impl IntoIterator<Item = &Locker> + Send, id: &str) {
    let mut outcomes = join_all(callers.into_iter().map(|locker| run_once(locker, id))).await;
    outcomes.retain(|outcome| *outcome != JobOutcome::DoneElsewhere);
    assert_eq!(outcomes, [JobOutcome::Ran(Ok(()))], "{id}");
}

async fn assert_one_run_per_period(
    hosts: [Locker; 2],
    relay: &Relay,
    restart: impl FnOnce() + Send,
) {
    // Eight callers leave more copies of the job's mark than a contention error lists.
    assert_one_caller_runs([&hosts[0], &hosts[1]].repeat(4), "many").await;

    restart();
    assert_eq!(run_once(&hosts[0], "many").await, JobOutcome::DoneElsewhere);

    drop(hosts[0].lock("report:foreign").min_hold(PERIOD).wait(PERIOD).await.unwrap());
    assert!(matches!(run_once(&hosts[1], "foreign").await, JobOutcome::Blocked(_)));

    relay.delay(Duration::from_millis(1_200));
    assert_one_caller_runs(&hosts, "slow").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_runs_once_despite_restart_and_slow_responses() {
    let on_redis = |connect: fn(&str) -> Locker| async move {
        let mut server = RedisServer::start();
        let relay = Relay::to(&server);
        let hosts = [(); 2].map(|()| connect(&relay.url()));
        assert_one_run_per_period(hosts, &relay, || server.restart_empty()).await;
    };

    let on_postgres = async {
        let mut server = PostgresServer::start();
        let relay = Relay::to_postgres(&server, "postgres");
        let connect = async || Locker::new(PostgresBackend::connect(&relay.url()).await.unwrap());
        let hosts = [connect().await, connect().await];
        assert_one_run_per_period(hosts, &relay, || server.restart()).await;
    };

    tokio::join!(
        on_postgres,
        on_redis(|url| Locker::new(RedisBackend::builder(url).connect_lazy().unwrap())),
        on_redis(|url| Locker::new(PlainRedis::connect_lazy(url).unwrap())),
    );
}

/// Runs a daily job whose latest start was at this Unix time, until the period is marked or
/// skipped. Returns whether the work was called.
async fn runs_daily_job(url: &str, start: u64) -> bool {
    let locker = connect(url).await.unwrap();
    let job = locker.job("report", Duration::from_hours(24));
    let (report_run, runs) = mpsc::channel();
    let job = job.offset(Duration::from_secs(start % 86_400));
    let running = tokio::spawn(job.run(move |_, _| ready(report_run.send(()))));

    until("the period is marked, or the earlier success is kept in the record", || {
        let [mark, record] = [format!("report:{start}"), "report:job-record".to_owned()]
            .map(|key| block_on(locker.inspect(key)).unwrap().leases);
        let labels = record.iter().filter_map(|lease| lease.holder.label());
        mark.iter().any(|lease| lease.released)
            || labels.filter(|label| label.contains("succeeded")).count() > 1
    });
    assert!(locker.shutdown(PERIOD).await.is_clean());
    running.await.unwrap().unwrap();
    runs.try_recv().is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_start_does_not_repeat_the_run() {
    let redis = RedisServer::start();
    let postgres = PostgresServer::start();
    let now = Runtime::tokio().clock().system_time().duration_since(UNIX_EPOCH).unwrap().as_secs();

    for url in [redis.url(), postgres.url()] {
        assert!(runs_daily_job(&url, now - 7 * 3_600).await);
        assert!(!runs_daily_job(&url, now - 6 * 3_600).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_shows_the_mark_and_the_latest_entry_of_the_record_in_words() {
    let env = TestEnv::new();
    let now = Runtime::tokio().clock().system_time().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let start = now - now % 3_600 - 3_600;
    assert!(runs_daily_job(&env.server.url(), start).await);

    let table = env.run(&["list", "report:"]).stdout;
    let rows: Vec<_> = table.lines().skip(1).collect();
    let words = format!("T{:02}:00:00Z succeeded  report:job-record", start / 3_600 % 24);
    assert!(rows[0].contains("  job mark  ") && rows[0].ends_with(&start.to_string()), "{table}");
    assert!(rows[1].contains("  run of 20") && rows[1].ends_with(&words), "{table}");
}

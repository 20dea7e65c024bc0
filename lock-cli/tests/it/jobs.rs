//! The library's periodic job on real servers. It is here because this package has both backends.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::time::Duration;

use futures::future::join_all;
use leasehold::{JobOutcome, Locker};
use leasehold_postgres::PostgresBackend;
use leasehold_redis::{PlainRedis, RedisBackend};
use leasehold_test_servers::{PostgresServer, RedisServer, Relay};

const PERIOD: Duration = Duration::from_secs(120);

async fn once(locker: &Locker, id: &str) -> JobOutcome<Result<(), String>> {
    locker.job("report", PERIOD).once(id, async |_| Ok(())).await.unwrap()
}

async fn one_of_them_runs(callers: impl IntoIterator<Item = &Locker> + Send, id: &str) {
    let mut outcomes = join_all(callers.into_iter().map(|locker| once(locker, id))).await;
    outcomes.retain(|outcome| *outcome != JobOutcome::DoneElsewhere);
    assert_eq!(outcomes, [JobOutcome::Ran(Ok(()))], "{id}");
}

async fn each_period_has_one_run(hosts: [Locker; 2], relay: &Relay, restart: impl FnOnce() + Send) {
    // These leave more copies of the mark than a refusal names.
    one_of_them_runs([&hosts[0], &hosts[1]].repeat(4), "many").await;
    restart();
    assert_eq!(once(&hosts[0], "many").await, JobOutcome::DoneElsewhere);

    drop(hosts[0].lock("report:foreign").min_hold(PERIOD).wait(PERIOD).await.unwrap());
    assert!(matches!(once(&hosts[1], "foreign").await, JobOutcome::Blocked(_)));

    relay.delay(Duration::from_millis(1_200));
    one_of_them_runs(&hosts, "slow").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_outlasts_a_restart_and_slow_answers_on_each_backend() {
    let on_redis = |connect: fn(&str) -> Locker| async move {
        let mut server = RedisServer::start();
        let relay = Relay::to(&server);
        let hosts = [(); 2].map(|()| connect(&relay.url()));
        each_period_has_one_run(hosts, &relay, || server.restart_empty()).await;
    };
    let on_postgres = async {
        let mut server = PostgresServer::start();
        let relay = Relay::to_postgres(&server, "postgres");
        let connect = async || Locker::new(PostgresBackend::connect(&relay.url()).await.unwrap());
        let hosts = [connect().await, connect().await];
        each_period_has_one_run(hosts, &relay, || server.restart()).await;
    };
    tokio::join!(
        on_postgres,
        on_redis(|url| Locker::new(RedisBackend::builder(url).connect_lazy().unwrap())),
        on_redis(|url| Locker::new(PlainRedis::connect_lazy(url).unwrap())),
    );
}

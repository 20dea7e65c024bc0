//! Which refusals of real servers end the loop of a job or an election.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::time::Duration;

use leasehold::{ErrorKind, Locker, Result, timeout_at};
use leasehold_postgres::PostgresConfig;
use leasehold_redis::RedisConfig;
use leasehold_test_servers::{PostgresServer, RedisServer};

const SECOND: Duration = Duration::from_secs(1);

/// Runs a job and a candidate until each has worked once, or has failed.
async fn both_loops(locker: &Locker) -> [Result<()>; 2] {
    let worked = tokio::sync::Notify::new();
    let running = locker.job("report", SECOND * 2).run(async |_, _| {
        worked.notify_one();
        Result::<()>::Ok(())
    });
    let job = async {
        tokio::select! {
            ended = running => ended,
            () = worked.notified() => Ok(()),
        }
    };
    let candidate = locker.election("relay").lead(async |_| ());

    let runtime = locker.runtime();
    let both = Box::pin(futures::future::join(job, candidate));
    timeout_at(runtime.clock(), runtime.now() + SECOND * 60, both).await.unwrap().into()
}

async fn both_loops_are_denied(locker: &Locker) {
    for ended in both_loops(locker).await {
        assert_eq!(ended.unwrap_err().kind(), ErrorKind::Denied);
    }
}

/// `accepted` has only connected so far, and `newcomer` connects with the same login.
async fn only_an_accepted_process_outlasts_the_refusal(
    accepted: &Locker,
    newcomer: &Locker,
    end_refusal: impl FnOnce() + Send,
) {
    let refusal = async {
        both_loops_are_denied(newcomer).await;
        accepted.runtime().sleep(SECOND * 3).await;
        assert_eq!(accepted.acquire("other").await.unwrap_err().kind(), ErrorKind::Denied);
        end_refusal();
    };
    let ([job, candidate], ()) = tokio::join!(both_loops(accepted), refusal);
    job.unwrap();
    candidate.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_redis_loops_outlast_a_changed_password_but_no_missing_permission() {
    let server = RedisServer::start();
    let set_user = |rules: &[&str]| {
        server.command(&[&["ACL", "SETUSER", "shop"], rules].concat());
    };
    set_user(&["on", ">first", "~*", "&*", "+@all"]);
    let config = || RedisConfig::new(server.url_as("shop", "first"));
    let accepted = Locker::new(config().connect().await.unwrap());

    set_user(&["resetpass", ">second"]);
    server.command(&["CLIENT", "KILL", "USER", "shop"]);
    let newcomer = Locker::new(config().connect_lazy().unwrap());
    only_an_accepted_process_outlasts_the_refusal(&accepted, &newcomer, || set_user(&[">first"]))
        .await;

    set_user(&["resetkeys"]);
    both_loops_are_denied(&accepted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_postgres_loops_outlast_a_refused_login_but_no_missing_permission() {
    let server = PostgresServer::start();
    let change_and_disconnect = |sql| {
        server.sql(sql);
        server.sql(
            "SELECT pg_terminate_backend(pid, 9000) FROM pg_stat_activity WHERE usename = 'shop'",
        );
    };
    server.sql("CREATE ROLE shop LOGIN; GRANT CREATE ON DATABASE postgres TO shop");
    let config = || PostgresConfig::new(server.url_of("shop", "postgres"));
    let accepted = Locker::new(config().connect().await.unwrap());

    change_and_disconnect("ALTER ROLE shop NOLOGIN");
    let newcomer = Locker::new(config().connect_lazy().unwrap());
    let end_refusal = || drop(server.sql("ALTER ROLE shop LOGIN"));
    only_an_accepted_process_outlasts_the_refusal(&accepted, &newcomer, end_refusal).await;

    change_and_disconnect("REVOKE CONNECT ON DATABASE postgres FROM PUBLIC");
    both_loops_are_denied(&accepted).await;
}

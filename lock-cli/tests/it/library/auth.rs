//! Tests which authentication and permission errors end a job or an election.

use std::time::Duration;

use leasehold::{ErrorKind, Locker, Result, timeout_at};
use leasehold_postgres::PostgresConfig;
use leasehold_redis::RedisConfig;
use leasehold_test_servers::{PostgresServer, RedisServer};

const SECOND: Duration = Duration::from_secs(1);

/// Runs a job and a candidate until each has worked once, or has failed.
async fn run_job_and_election(locker: &Locker) -> [Result<()>; 2] {
    let worked = tokio::sync::Notify::new();
    let running = locker.job("report", SECOND * 2).run(async |_, _| {
        worked.notify_one();
        Result::<()>::Ok(())
    });
    let job = async {
        tokio::select! {
            result = running => result,
            () = worked.notified() => Ok(()),
        }
    };
    let candidate = locker.election("relay").lead(async |_| ());

    let runtime = locker.runtime();
    let both = Box::pin(futures::future::join(job, candidate));
    timeout_at(runtime.clock(), runtime.now() + SECOND * 60, both).await.unwrap().into()
}

async fn assert_loops_denied(locker: &Locker) {
    for result in run_job_and_election(locker).await {
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Denied);
    }
}

/// `accepted` connected before the server began to reject its credentials, and has sent no request
/// yet. `newcomer` connects with the same credentials.
async fn assert_only_accepted_locker_survives(
    accepted: &Locker,
    newcomer: &Locker,
    restore_access: impl FnOnce() + Send,
) {
    let rejection = async {
        assert_loops_denied(newcomer).await;
        accepted.runtime().sleep(SECOND * 3).await;
        assert_eq!(accepted.acquire("other").await.unwrap_err().kind(), ErrorKind::Denied);
        restore_access();
    };

    let ([job, candidate], ()) = tokio::join!(run_job_and_election(accepted), rejection);
    job.unwrap();
    candidate.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_loops_survive_password_change_but_not_lost_permission() {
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
    assert_only_accepted_locker_survives(&accepted, &newcomer, || set_user(&[">first"])).await;

    set_user(&["resetkeys"]);
    assert_loops_denied(&accepted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_loops_survive_nologin_but_not_lost_permission() {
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
    let restore_access = || drop(server.sql("ALTER ROLE shop LOGIN"));
    assert_only_accepted_locker_survives(&accepted, &newcomer, restore_access).await;

    change_and_disconnect("REVOKE CONNECT ON DATABASE postgres FROM PUBLIC");
    assert_loops_denied(&accepted).await;
}

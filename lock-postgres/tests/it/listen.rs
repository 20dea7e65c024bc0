//! Tests the `listen` connection while the server rejects it.

use leasehold::Locker;
use leasehold_test_servers::PostgresServer;

use crate::support::{RUNTIME, SECOND, lenient_config, wait_until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_listen_backs_off_and_recovers() {
    let server = PostgresServer::start();
    server.sql("CREATE ROLE listener LOGIN CONNECTION LIMIT 0");
    let rejections = || server.log().matches("too many connections for role").count();

    // The lease keeps the backend from going idle, which would stop the listener.
    let began = RUNTIME.now();
    let config = lenient_config(server.url()).listen(server.url_of("listener", "postgres"));
    let locker = Locker::new(config.connect().await.unwrap());
    let guard = locker.lock("k").keep_alive().await.unwrap();

    // The first eight delays add up to more than a second, and each later one is at least a second.
    wait_until("the listener retries", || async { rejections() >= 14 }).await;
    let elapsed = RUNTIME.now().since(began);
    assert!(elapsed >= SECOND * 6, "{elapsed:?}");

    server.sql("ALTER ROLE listener CONNECTION LIMIT 1");
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'listener'";
    wait_until("the listener connects", || async { server.sql(sessions) == "1" }).await;
    assert!(guard.is_valid());
}

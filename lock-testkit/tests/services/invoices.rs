//! Tests invoice numbering on a real PostgreSQL server.

use leasehold::Config;
use leasehold_test_servers::PostgresServer;
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};
use tokio::sync::Mutex;
use tokio_postgres::NoTls;

use crate::{TTL, assert_caught, code::invoices, seeds, session::Session};

fn harness(server: &'static PostgresServer, buggy: bool) -> Harness<impl Subject<Op = ()>> {
    server.sql("CREATE TABLE IF NOT EXISTS invoices (number int)");
    let reset_session = Session::open(server);
    let check_session = reset_session.clone();
    let reset = move || drop(reset_session.sql("DELETE FROM invoices"));

    let start = move |node: Node, store: SimStore<()>| async move {
        let config: tokio_postgres::Config = server.url().parse().unwrap();
        let stream = store.postgres(server.port());
        let (client, connection) = config.connect_raw(stream, NoTls).await.unwrap();
        tokio::spawn(connection);
        (node.locker_with(Config::default()), Mutex::new(client))
    };

    let invoices = Scenario::new(reset, start, Just(()), move |service, ()| async move {
        invoices::issue(&service.0, &mut *service.1.lock().await, buggy).await.ok()
    })
    .holds(move |_| {
        let duplicates =
            check_session.sql("SELECT number FROM invoices GROUP BY 1 HAVING count(*) > 1");
        if duplicates.is_empty() { Ok(()) } else { Err(format!("used twice: {duplicates:?}")) }
    });
    Harness::new(invoices).points(&["db"]).ttl(TTL).unfenced()
}

#[test]
fn release_before_commit_is_found_on_postgres() {
    let server = PostgresServer::shared();

    assert_caught(
        &harness(server, true),
        &["used twice", "sent `db` without a lease", "was released"],
    );

    harness(server, false).check(seeds() / 5);
}

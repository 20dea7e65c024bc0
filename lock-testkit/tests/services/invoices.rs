use leasehold::Config;
use leasehold_test_servers::PostgresServer;
use leasehold_testkit::{
    harness::{Harness, Scenario, SimStore, Subject},
    proptest::strategy::Just,
    sim::Node,
};
use tokio::sync::Mutex;
use tokio_postgres::NoTls;

use crate::{TTL, code::invoices, is_caught, seeds, session::Session};

fn harness(server: &'static PostgresServer, wrong: bool) -> Harness<impl Subject<Op = ()>> {
    server.sql("CREATE TABLE IF NOT EXISTS invoices (number int)");
    let before = Session::open(server);
    let after = before.clone();
    let empty = move || drop(before.sql("DELETE FROM invoices"));
    let start = move |node: Node, store: SimStore<()>| async move {
        let config: tokio_postgres::Config = server.url().parse().unwrap();
        let stream = store.postgres(server.port());
        let (client, connection) = config.connect_raw(stream, NoTls).await.unwrap();
        tokio::spawn(connection);
        (node.locker_with(Config::default()), Mutex::new(client))
    };
    let invoices = Scenario::new(empty, start, Just(()), move |service, ()| async move {
        invoices::issue(&service.0, &mut *service.1.lock().await, wrong).await.ok()
    })
    .holds(move |_| {
        let twice = after.sql("SELECT number FROM invoices GROUP BY 1 HAVING count(*) > 1");
        if twice.is_empty() { Ok(()) } else { Err(format!("used twice: {twice:?}")) }
    });
    Harness::new(invoices).points(&["db"]).ttl(TTL).unfenced()
}

#[test]
fn a_release_before_the_commit_is_found_on_a_real_database_and_one_after_it_passes() {
    let server = PostgresServer::shared();
    is_caught(&harness(server, true), &["used twice", "sent `db` without a lease", "was released"]);
    harness(server, false).check(seeds() / 5);
}

//! `run` on a server that is in quarantine.

use std::time::Duration;

use leasehold_test_servers::PostgresServer;

use crate::{
    postgres::on,
    support::{Place, until},
};

/// Starts a server that logs its requests, and pauses new locks as after a failover.
fn quarantined_postgres(place: &Place) -> PostgresServer {
    let server = PostgresServer::start_with(&["log_statement=all"]);
    assert_eq!(place.start_with(&["run", "first", "true"], on(&server.url())).ended().status, 0);
    server.sql("UPDATE leasehold.meta SET closed_until = leasehold.clock() + 600000000");
    server
}

#[test]
fn a_non_blocking_run_requests_its_key_only_for_the_job() {
    let place = Place::new();
    let server = quarantined_postgres(&place);
    let requests = || server.log().matches(r#""op":"acquire","keys":["report"]"#).count();

    let args = ["run", "--verbose", "--min-hold", "5m", "report", "echo", "ran"];
    let host = place.start_with(&args, on(&server.url()));
    until("the quarantine is reported", || host.err().contains("is in quarantine"));
    server.sql("UPDATE leasehold.meta SET closed_until = 0");

    let ended = host.ended();
    assert_eq!((ended.status, &*ended.out), (0, "ran\n"), "{}", ended.err);
    assert!(ended.err.contains("key=`report`, reason=`quarantine`, retry_after="), "{ended:?}");
    assert!(requests() > 1);
    assert_eq!(server.log().matches(r#""hold":300000000"#).count(), requests());
}

#[test]
fn a_long_quarantine_ends_a_run_after_its_server_wait() {
    let place = Place::new();
    let server = quarantined_postgres(&place);

    // Two requests of half this hold would take 14 s.
    let started = place.now();
    let hosts = ["--min-hold=14", "--nonblock", "--wait=60"].map(|flag| {
        place.start_with(&["run", flag, "--server-wait=8", "report", "true"], on(&server.url()))
    });

    for host in hosts {
        let ended = host.ended();
        let elapsed = place.now().since(started);
        assert!(ended.status == 69 && ended.err.contains("reason=`quarantine`"), "{ended:?}");
        assert!(
            (Duration::from_secs(8)..Duration::from_secs(14)).contains(&elapsed),
            "{elapsed:?}"
        );
    }
}

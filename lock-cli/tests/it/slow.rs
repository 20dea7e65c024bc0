//! A line of cron on hosts whose answers are slow.

use std::time::Duration;

use leasehold_test_servers::{PostgresServer, Relay};

use crate::{
    postgres::on,
    support::{Place, Running, until},
};

/// Starts the line on two hosts, and beside them other lines that do not wait.
fn lines_run_once_and_wait_for_no_key(start: impl Fn(&[&str]) -> Running) {
    let line = ["run", "-n", "--min-hold", "5m", "report", "echo", "ran"];
    let hosts = [start(&line), start(&line)];
    let others = [&["run", "-n", "plain", "true"][..], &["run", "-n", "-s", "shared", "true"]];
    let others = others.map(&start);
    until("the job runs", || hosts.iter().any(|host| !host.out().is_empty()));
    for host in others {
        let ended = host.ended();
        assert_eq!((ended.status, &*ended.err), (0, ""));
    }
    let mut ends = hosts.map(|host| host.ended()).map(|it| (it.status, it.out + &it.err));
    ends.sort();
    assert_eq!(ends, [(0, "ran\n".to_owned()), (75, String::new())]);
}

#[test]
fn on_redis_slow_answers_skip_no_job() {
    let place = Place::new();
    assert_eq!(place.run(&["run", "first", "true"]).status, 0);
    let relay = Relay::to(&place.server);
    relay.delay(Duration::from_millis(1_200));
    lines_run_once_and_wait_for_no_key(|line| {
        place.start(&[&["--url", &relay.url()], line].concat())
    });
}

#[test]
fn on_postgres_slow_answers_skip_no_job() {
    let place = Place::new();
    let server = PostgresServer::start();
    assert_eq!(place.start_with(&["run", "first", "true"], on(&server.url())).ended().status, 0);
    let relay = Relay::to_postgres(&server, "postgres");
    // The first try takes two answers, and so more than the `op_timeout`.
    relay.delay(Duration::from_millis(700));
    lines_run_once_and_wait_for_no_key(|line| place.start_with(line, on(&relay.url())));
}

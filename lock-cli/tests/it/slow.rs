//! A line of cron on hosts whose answers are slow.

use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{Arc, Once},
    thread,
    time::Duration,
};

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

#[test]
fn on_postgres_a_stall_of_commits_skips_no_job() {
    let place = Place::new();
    let server = PostgresServer::start();
    let start = |line: &[&str]| place.start_with(line, on(&server.url()));
    let set_standby = |name: &str| {
        server.sql(&format!("ALTER SYSTEM SET synchronous_standby_names = '{name}'"));
        server.sql("SELECT pg_reload_conf()");
    };
    assert_eq!(start(&["run", "first", "true"]).ended().status, 0);

    set_standby("absent");
    place.pass(Duration::from_secs(1));
    let line = ["run", "-n", "report", "echo", "ran"];
    let hosts = [start(&line), start(&line)];
    let commits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    until("the grant waits for its commit", || server.sql(commits) != "0");
    place.pass(Duration::from_secs(5));
    set_standby("");

    let mut ends = hosts.map(Running::ended).map(|end| (end.status, end.out + &end.err));
    ends.sort();
    assert_eq!(ends, [(0, "ran\n".to_owned()), (75, String::new())]);
}

/// The url of a proxy that calls `fault` just before it passes on the first try for the key
/// `report`. An earlier fault would meet the command while it connects.
fn before_the_try(port: u16, fault: impl Fn() + Send + Sync + 'static) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("redis://{}", listener.local_addr()?);
    let first_try = Once::new();
    let pump = Arc::new(move |mut from: &TcpStream, mut to: &TcpStream| {
        let mut bytes = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut bytes) {
            if String::from_utf8_lossy(&bytes[..length]).contains("{report}") {
                first_try.call_once(&fault);
            }
            to.write_all(&bytes[..length])?;
        }
        to.shutdown(Shutdown::Both)
    });

    thread::spawn(move || -> io::Result<()> {
        loop {
            let client = Arc::new(listener.accept()?.0);
            let server = Arc::new(TcpStream::connect(("127.0.0.1", port))?);
            for (from, to) in [(Arc::clone(&client), Arc::clone(&server)), (server, client)] {
                let pump = Arc::clone(&pump);
                thread::spawn(move || pump(&from, &to));
            }
        }
    });
    Ok(url)
}

#[test]
fn a_try_does_not_wait_its_whole_time_for_a_silent_server() {
    let place = Place::new();
    let relay = Relay::to_port(place.server.listen());
    let url = before_the_try(relay.port(), move || relay.partition()).unwrap();

    // The error names the timeout that has ended the try, so the backend must be quicker than this.
    let host = place.start_with(&["--url", &url, "run", "-n", "report", "true"], |command| {
        command.env("LEASEHOLD_OP_TIMEOUT", "1300ms");
    });
    let ended = host.ended();
    assert!(ended.status == 69 && ended.err.contains("response_timeout"), "{ended:?}");
}

#[test]
fn on_redis_a_pause_of_writes_skips_no_job() {
    let place = Place::new();
    let admin = TcpStream::connect(("127.0.0.1", place.server.listen())).unwrap();
    let pause = move || {
        (&admin).write_all(b"CLIENT PAUSE 5000 WRITE\r\n").unwrap();
        (&admin).read_exact(&mut [0; "+OK\r\n".len()]).unwrap();
    };
    let url = before_the_try(place.server.listen(), pause).unwrap();

    let began = place.now();
    let ended = place.run(&["--url", &url, "run", "-n", "report", "echo", "ran"]);
    assert!(place.now().since(began) > Duration::from_secs(4), "{ended:?}");
    assert_eq!((ended.status, &*ended.out, &*ended.err), (0, "ran\n", ""));
}

#[test]
fn the_commands_of_operators_obey_the_op_timeout() {
    let place = Place::new();
    let relay = Relay::to(&place.server);
    relay.delay(Duration::from_millis(20));

    for line in [&["list"][..], &["inspect", "k"], &["revoke", "k"]] {
        let error_with = |timeout: &str| {
            let host = place.start_with(line, |command| {
                command.env("LEASEHOLD_REDIS_URL", relay.url());
                command.env("LEASEHOLD_OP_TIMEOUT", timeout);
            });
            host.ended().err
        };
        assert!(error_with("5ms").contains("no answer within 5ms"), "{line:?}");
        assert!(error_with("61s").contains("LEASEHOLD_OP_TIMEOUT"), "{line:?}");
        assert_eq!(error_with("60s"), "");
    }
}

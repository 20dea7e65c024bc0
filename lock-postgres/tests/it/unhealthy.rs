//! Tests the rate of connection attempts to an unhealthy server, and that locks resume afterwards.

use std::thread;

use leasehold_test_servers::{PostgresServer, Relay};

use crate::support::{LONG, RUNTIME, SECOND, connect_locker};

struct State {
    name: &'static str,
    /// Connections per second.
    max_rate: f64,
    /// Additional connections at the start of the outage, while the backoff is still short.
    max_burst: f64,
    enter: fn(&PostgresServer),
    leave: fn(&PostgresServer),
}

const STATES: [State; 6] = [
    State {
        name: "hung",
        max_rate: 1.0,
        max_burst: 1.0,
        enter: PostgresServer::pause,
        leave: PostgresServer::resume,
    },
    State {
        name: "busy",
        max_rate: 0.25,
        max_burst: 3.0,
        enter: |server| set_synchronous_standby(server, "absent"),
        leave: |server| set_synchronous_standby(server, ""),
    },
    State {
        name: "starting",
        max_rate: 8.0,
        max_burst: 5.0,
        enter: crash_into_recovery,
        leave: end_recovery,
    },
    State {
        name: "rejecting the password",
        max_rate: 8.0,
        max_burst: 5.0,
        enter: |server| alter_user(server, "PASSWORD 'changed'"),
        leave: |server| alter_user(server, "PASSWORD 'secret'"),
    },
    State {
        name: "at its connection limit",
        max_rate: 8.0,
        max_burst: 5.0,
        enter: |server| alter_user(server, "CONNECTION LIMIT 0"),
        leave: |server| alter_user(server, "CONNECTION LIMIT -1"),
    },
    State {
        name: "read-only",
        max_rate: 8.0,
        max_burst: 5.0,
        enter: |server| alter_user(server, "SET default_transaction_read_only = on"),
        leave: |server| alter_user(server, "RESET ALL"),
    },
];

fn set_synchronous_standby(server: &PostgresServer, name: &str) {
    server.sql(&format!("ALTER SYSTEM SET synchronous_standby_names = '{name}'"));
    server.sql("SELECT pg_reload_conf()");
}

/// Makes the server restart, and keeps it waiting for more WAL to replay.
fn crash_into_recovery(server: &PostgresServer) {
    server.sql("UPDATE leasehold.meta SET failover_wait = '0'");
    server.write("data/standby.signal", "");
    let pid = server.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'");
    server.run("pg_ctl", &["kill", "KILL", &pid]);
}

fn end_recovery(server: &PostgresServer) {
    leasehold_test_servers::until("the WAL is replayed", || {
        server.log().contains("consistent recovery state reached")
    });
    server.run("pg_ctl", &["promote", "--pgdata=data"]);
}

/// Changes the backend's user, and closes its sessions so that the change applies.
fn alter_user(server: &PostgresServer, change: &str) {
    server.sql(&format!("ALTER ROLE shop {change}"));
    server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'");
}

#[tokio::main(flavor = "current_thread")]
async fn assert_bounded_rate_and_recovery(state: &State) {
    let name = state.name;
    let server = PostgresServer::start_with(&["hot_standby=off", "password_encryption=md5"]);
    server.write("data/pg_hba.conf", "local all shop md5\nhost all postgres all trust");
    server.sql("SELECT pg_reload_conf()");
    server.sql("CREATE ROLE shop LOGIN PASSWORD 'secret'; GRANT ALL ON DATABASE postgres TO shop");

    let relay = Relay::to_postgres(&server, "postgres");
    let locker = connect_locker(relay.url().replace("postgres@", "shop:secret@")).await;
    let guard = locker.lock("kept").ttl(LONG * 4).keep_alive().await.unwrap();

    (state.enter)(&server);
    let began = RUNTIME.now();
    let before = relay.connections();
    let mut is_failing = false;
    while RUNTIME.now().since(began) < SECOND * 6 {
        is_failing = locker.try_acquire("tried").await.is_err();
        RUNTIME.sleep(SECOND / 100).await;
    }

    let opened = f64::from(u32::try_from(relay.connections() - before).unwrap());
    let seconds = RUNTIME.now().since(began).as_secs_f64();
    assert!(is_failing, "{name}: the server is healthy");
    assert!(opened <= state.max_burst + state.max_rate * seconds, "{name}: {opened} connections");

    (state.leave)(&server);
    drop(locker.lock("free").wait(LONG).await.expect(name));
    assert!(guard.is_valid(), "{name}: {:?}", guard.loss());
}

#[test]
fn connection_rate_is_bounded_and_locks_resume_in_every_state() {
    thread::scope(|scope| {
        for state in &STATES {
            scope.spawn(|| assert_bounded_rate_and_recovery(state));
        }
    });
}

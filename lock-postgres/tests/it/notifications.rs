//! Tests notifications on the main connection, which waiters and holders get by default.

use std::{collections::VecDeque, time::Duration};

use futures::future::join_all;
use leasehold::{Guard, LockBackend as _, Locker, Loss, backend::AcquireRequest};
use leasehold_postgres::PostgresBackend;
use leasehold_test_servers::{PostgresServer, Relay, postgres::Pooler};

use crate::{
    process::Process,
    support::{
        Database, LONG, SECOND, connect, execute, expect_granted, expect_in_time, lenient_config,
        request, wait_for_waiters, wait_until,
    },
    synchronous_standby::{primary_and_standby, url_of_both},
    upgrade::SCHEMA_4,
};

const MILLISECOND: Duration = Duration::from_millis(1);

fn logging_server() -> PostgresServer {
    PostgresServer::start_with(&["log_statement=all"])
}

/// How often a [`logging_server`] has run `LISTEN` and `UNLISTEN`.
fn listens_and_unlistens(server: &PostgresServer) -> [usize; 2] {
    let log = server.log();
    ["statement: LISTEN", "statement: UNLISTEN"].map(|statement| log.matches(statement).count())
}

async fn hold(backend: &PostgresBackend, key: &str) -> AcquireRequest {
    let held = request(key, LONG * 10);
    expect_granted(backend, &held).await;
    held
}

async fn release(backend: &PostgresBackend, held: &AcquireRequest) {
    backend.release(held.key(), held.id()).await.unwrap();
}

/// A lease that is not renewed within a test.
async fn lock(process: &Process, key: &str) -> Guard {
    Locker::new(process.backend.clone()).lock(key).ttl(LONG * 10).await.unwrap()
}

/// A lease that is a second old, so that its process listens.
async fn lock_for_a_second(process: &Process, key: &str) -> Guard {
    let guard = lock(process, key).await;
    process.skip(SECOND).await;

    // Its confirmation takes two calls.
    process.settle().await;
    process.settle().await;
    guard
}

async fn revoke(backend: &PostgresBackend, key: &str) {
    assert_eq!(Locker::new(backend.clone()).revoke(key).await.unwrap().leases, 1);
}

async fn expect_loss(guard: &Guard) -> Loss {
    expect_in_time("the holder is notified", guard.lost()).await
}

/// No time passes for `process` after the release and the revocation, so it does not poll.
async fn assert_is_notified(process: &Process, other: &PostgresBackend) {
    let held = hold(other, "handed over").await;
    let waiter = process.wait_and_poll("handed over").await;
    release(other, &held).await;
    release(&process.backend, &waiter.expect_granted().await).await;

    let guard = lock(process, "revoked").await;
    revoke(other, "revoked").await;
    assert_eq!(expect_loss(&guard).await, Loss::Revoked);
}

#[tokio::test]
async fn contended_lock_takes_three_calls_on_one_connection() {
    const LOCKS: usize = 10;
    let database = Database::new();
    let other = connect(database.url()).await;
    let relays = [(); 5].map(|()| database.relay());
    let fleet = relays.each_ref().map(|relay| Process::connect(lenient_config(relay.url())));
    let fleet = join_all(fleet).await;
    let calls = || relays.iter().map(Relay::round_trips).sum::<usize>();

    let first = hold(&other, "k").await;
    let mut queue = VecDeque::new();
    for process in &fleet {
        queue.push_back((process, process.wait_and_poll("k").await));
    }
    release(&other, &first).await;

    for work in [10, 50] {
        let before = calls();
        for _ in 0..LOCKS {
            let (holder, waiter) = queue.pop_front().unwrap();
            let held = waiter.expect_granted().await;
            join_all(fleet.iter().map(|process| process.skip(MILLISECOND * work))).await;

            // The next holder can't release before this process is in the queue again.
            release(&holder.backend, &held).await;
            queue.push_back((holder, holder.spawn_waiter("k")));
            wait_for_waiters(&other, held.key(), fleet.len() - 1).await;
        }
        let calls = calls() - before;
        assert!(calls * 2 <= LOCKS * 7, "{calls} calls with {work} ms of work");
    }
    assert_eq!(relays.each_ref().map(Relay::connections), [1; 5]);
}

#[tokio::test]
async fn process_listens_only_while_it_waits_or_holds_for_long() {
    let server = logging_server();
    let other = connect(server.url()).await;
    let process = Process::connect(lenient_config(server.url())).await;
    let sweep = async || {
        process.skip(SECOND * 5).await;
        process.settle().await;
    };

    let held = hold(&process.backend, "k").await;
    assert!(Locker::new(other).try_acquire("k").await.unwrap().is_none());
    assert_eq!(listens_and_unlistens(&server), [0, 0]);

    let waiter = process.wait_and_poll("k").await;
    release(&process.backend, &held).await;
    let held = waiter.expect_granted().await;
    sweep().await;
    assert_eq!(listens_and_unlistens(&server), [1, 0]);

    release(&process.backend, &held).await;
    sweep().await;
    assert_eq!(listens_and_unlistens(&server), [1, 1]);
}

#[tokio::test]
async fn closed_connection_costs_a_line_of_waiters_one_poll_and_no_time() {
    const WAITERS: usize = 100;
    let database = Database::new();
    let other = connect(database.url()).await;
    let relay = database.relay();
    let process = Process::connect(lenient_config(relay.url())).await;

    let held = hold(&other, "k").await;
    let first = process.wait_and_poll("k").await;
    let _others: Vec<_> = (1..WAITERS).map(|_| process.spawn_waiter("k")).collect();
    wait_for_waiters(&other, held.key(), WAITERS).await;
    process.settle().await;

    // The notification is lost with the connection.
    let before = relay.operations();
    relay.silence();
    release(&other, &held).await;
    relay.disconnect();
    let held = first.expect_granted().await;

    // The next waiter polls too, since the key might have room for it.
    process.settle().await;
    assert_eq!(relay.operations() - before, 3, "two polls and the health check");
    release(&other, &held).await;
    wait_until("the new connection is notified", || async { relay.operations() - before == 4 })
        .await;
}

#[tokio::test]
async fn lost_notification_delays_a_new_waiter_by_100_ms() {
    let url = Database::new().url();
    let process = Process::connect(lenient_config(&url)).await;
    let held = hold(&connect(&url).await, "k").await;
    let waiter = process.wait_and_poll("k").await;

    // Only `run` notifies.
    let id = held.id().expose_hex();
    let op = format!(r#"[{{"op":"release","keys":["k"],"id":"{id}"}}]"#);
    execute(&url, &format!("SELECT leasehold.apply('{op}')")).await;
    process.skip(MILLISECOND * 100).await;
    waiter.expect_granted().await;
}

#[tokio::test]
async fn long_wait_polls_once_per_second() {
    let database = Database::new();
    let relay = database.relay();
    let process = Process::connect(lenient_config(relay.url())).await;
    hold(&connect(database.url()).await, "k").await;
    let _waiter = process.wait_and_poll("k").await;

    for millis in [100, 120, 240, 480, 960, 1_000, 1_000] {
        process.wait_until_next_timer_is_in(MILLISECOND * millis).await;
        process.skip(MILLISECOND * millis).await;
        process.settle().await;
    }
    assert_eq!(relay.connections(), 1);
}

#[tokio::test]
async fn brief_lock_takes_two_calls_and_does_not_listen() {
    let server = logging_server();
    let relay = Relay::to_postgres(&server, "postgres");
    let process = Process::connect(lenient_config(relay.url())).await;
    let before = relay.round_trips();

    for _ in 0..3 {
        let guard = lock(&process, "k").await;
        process.skip(MILLISECOND * 999).await;
        guard.finish().await.unwrap();
    }
    process.skip(SECOND).await;
    process.settle().await;
    assert_eq!(relay.round_trips() - before, 3 * 2 + 1);
    assert_eq!(listens_and_unlistens(&server), [0, 0]);
}

#[tokio::test]
async fn revoked_holder_stops_when_its_lease_is_a_second_old() {
    let url = Database::new().url();
    let other = connect(&url).await;
    let process = Process::connect(lenient_config(&url)).await;

    let early = lock(&process, "early").await;
    revoke(&other, "early").await;
    let late = lock_for_a_second(&process, "late").await;
    assert_eq!(expect_loss(&early).await, Loss::Refused);
    assert!(late.is_valid());

    revoke(&other, "late").await;
    assert_eq!(expect_loss(&late).await, Loss::Revoked);
}

#[tokio::test]
async fn revoked_holder_stops_if_listening_ended_while_its_lease_was_new() {
    let server = logging_server();
    let other = connect(server.url()).await;
    let process = Process::connect(lenient_config(server.url())).await;
    lock_for_a_second(&process, "first").await.finish().await.unwrap();

    // The sweep follows half a second after the grant.
    process.skip(SECOND * 7 / 2).await;
    let guard = lock(&process, "second").await;
    process.skip(SECOND / 2).await;
    process.settle().await;
    assert_eq!(listens_and_unlistens(&server), [1, 1]);

    revoke(&other, "second").await;
    process.skip(SECOND / 2).await;
    expect_loss(&guard).await;
}

#[tokio::test]
async fn revoked_holder_stops_if_its_connection_was_closed() {
    let database = Database::new();
    let other = connect(database.url()).await;
    let relay = database.relay();
    let process = Process::connect(lenient_config(relay.url())).await;
    let missed = lock(&process, "missed").await;
    let later = lock_for_a_second(&process, "later").await;

    relay.silence();
    revoke(&other, "missed").await;
    relay.disconnect();
    expect_loss(&missed).await;

    process.settle().await;
    revoke(&other, "later").await;
    assert_eq!(expect_loss(&later).await, Loss::Revoked);
    assert_eq!(relay.connections(), 2);
}

#[tokio::test]
async fn revoked_holder_stops_within_a_second_after_a_restart() {
    let mut server = PostgresServer::start();
    let process = Process::connect(lenient_config(server.url())).await;
    let guard = lock_for_a_second(&process, "k").await;

    server.stop();
    process.wait_until_next_timer_is_in(SECOND).await;

    server.start_again();
    revoke(&connect(server.url()).await, "k").await;
    process.skip(SECOND).await;
    expect_loss(&guard).await;
}

#[tokio::test]
async fn forged_notification_on_the_main_connection_ends_no_lease() {
    let url = Database::new().url();
    let process = Process::connect(lenient_config(&url)).await;
    let kept = lock(&process, "kept").await;
    let revoked = lock_for_a_second(&process, "revoked").await;

    let forge = "SELECT pg_notify(client, concat_ws(' ', client, 'revoked',
        replace(id::text, '-', ''), key)) FROM leasehold.claims WHERE key = 'kept'";
    execute(&url, forge).await;

    // Notifications arrive in order.
    revoke(&connect(&url).await, "revoked").await;
    assert_eq!(expect_loss(&revoked).await, Loss::Revoked);
    kept.finish().await.unwrap();
}

/// The server sends it just before the response to the call.
#[tokio::test]
async fn notification_during_a_call_is_delivered() {
    assert_eq!(revoke_during_a_call(0).await, Loss::Revoked);
}

#[tokio::test]
async fn holder_confirms_its_lease_after_a_flood_of_notifications() {
    assert_eq!(revoke_during_a_call(2_000).await, Loss::Refused);
}

/// Returns the loss of a lease whose revocation follows so many other notifications.
async fn revoke_during_a_call(notifications: usize) -> Loss {
    let server = PostgresServer::start();
    let other = connect(server.url()).await;
    let process = Process::connect(lenient_config(server.url())).await;
    let guard = lock_for_a_second(&process, "k").await;

    server.sql(
        "CREATE TABLE gate ();
        CREATE OR REPLACE FUNCTION leasehold.summary(k text, t bigint) RETURNS json
        LANGUAGE plpgsql AS $$ BEGIN
            WHILE NOT EXISTS (SELECT FROM public.gate) LOOP PERFORM pg_sleep(0.01); END LOOP;
            RETURN '{\"summary\":{}}';
        END $$",
    );
    let revoking = async {
        let sleeps = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        wait_until("the call is under way", || async { server.sql(sleeps) == "1" }).await;
        server.sql(&format!(
            "SELECT count(pg_notify(client, number::text))
            FROM leasehold.claims, generate_series(1, {notifications}) AS number WHERE key = 'k'"
        ));
        revoke(&other, "k").await;
        server.sql("INSERT INTO gate DEFAULT VALUES");
    };
    let slow = request("slow", LONG);
    tokio::join!(process.backend.summary(slow.key()), revoking).0.unwrap();
    expect_loss(&guard).await
}

#[tokio::test]
async fn lazy_backend_is_notified_on_the_schema_of_the_last_release() {
    let url = Database::new().url();
    execute(&url, SCHEMA_4).await;
    let config = lenient_config(&url).without_install();

    // The waiter's request is older than the connection.
    assert_is_notified(&Process::lazy(config.clone()), &config.connect().await.unwrap()).await;
}

#[tokio::test]
async fn user_without_pg_notify_polls_and_releases_to_a_listener() {
    let server = logging_server();
    let privileged = Process::connect(lenient_config(server.url())).await;
    server.sql(
        "CREATE ROLE shop LOGIN;
        GRANT USAGE ON SCHEMA leasehold TO shop;
        GRANT EXECUTE ON ALL ROUTINES IN SCHEMA leasehold TO shop;
        REVOKE EXECUTE ON FUNCTION pg_notify(text, text) FROM PUBLIC",
    );
    let restricted = Process::connect(lenient_config(server.url_of("shop", "postgres"))).await;

    let held = hold(&restricted.backend, "k").await;
    let waiter = privileged.wait_and_poll("k").await;
    release(&restricted.backend, &held).await;
    privileged.skip(MILLISECOND * 100).await;
    let held = waiter.expect_granted().await;
    assert_eq!(listens_and_unlistens(&server), [1, 0]);

    let waiter = restricted.wait_and_poll("k").await;
    release(&privileged.backend, &held).await;
    restricted.skip(MILLISECOND * 3).await;
    release(&restricted.backend, &waiter.expect_granted().await).await;
    assert_eq!(listens_and_unlistens(&server), [1, 0]);

    // Its connection is direct, and so is kept while it is idle.
    restricted.skip(SECOND * 25).await;
    restricted.wait_until_next_timer_is_in(SECOND * 180).await;
}

#[cfg(feature = "__tls")]
#[tokio::test]
async fn notifications_arrive_with_tls() {
    let identity = leasehold_test_servers::secured::Identity::self_signed(2100);
    let rules = "hostssl all all 127.0.0.1/32 trust";
    let (server, root) = crate::tls::enabled::tls_server(&identity, &identity.certificate, rules);
    let other = connect(server.url()).await;

    for options in ["sslmode=prefer", &format!("sslmode=verify-full&sslrootcert={root}")] {
        let process = Process::connect(lenient_config(format!("{}?{options}", server.url()))).await;
        assert_is_notified(&process, &other).await;
    }
}

#[tokio::test]
#[ignore = "in `./test setups`: it needs a standby"]
async fn notifications_arrive_before_and_after_a_failover() {
    let (mut primary, standby) = primary_and_standby().await;
    let other = connect(primary.url()).await;
    primary.sql("UPDATE leasehold.meta SET failover_wait = '0'");
    let process = Process::connect(lenient_config(url_of_both(&standby, &primary))).await;
    assert_is_notified(&process, &other).await;
    let guard = lock_for_a_second(&process, "kept").await;

    standby.promote();
    primary.kill();
    revoke(&connect(standby.url()).await, "kept").await;
    expect_loss(&guard).await;

    // A request would wait out its TTL after the failover.
    standby.sql("UPDATE leasehold.meta SET closed_until = 0");
    assert_is_notified(&process, &connect(standby.url()).await).await;
}

#[tokio::test]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn no_listen_and_no_notification_reaches_a_session_of_pgbouncer() {
    for mode in ["session", "transaction", "statement"] {
        let server = logging_server();
        let other = connect(server.url()).await;
        let pooler = Pooler::with(&server, &format!("pool_mode = {mode}"));
        let process = Process::lazy(lenient_config(pooler.url()));

        // The waiter's request is older than the connection.
        let held = hold(&other, "k").await;
        let waiter = process.wait_and_poll("k").await;
        release(&other, &held).await;
        process.skip(MILLISECOND * 3).await;
        release(&process.backend, &waiter.expect_granted().await).await;

        let _guard = lock_for_a_second(&process, "long").await;
        assert_eq!(listens_and_unlistens(&server), [0, 0], "{mode}");
        assert!(!server.log().contains(r#""op":"extend""#), "{mode}");

        // The server notifies only the clients with the other name.
        let polling = "SELECT count(*) FROM leasehold.claims WHERE client ^@ 'leasehold_polls_'";
        assert_eq!(server.sql(polling), "2", "{mode}");
    }
}

#[tokio::test]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn wait_behind_pgbouncer_causes_no_confirmation_of_a_later_lease() {
    let server = logging_server();
    let pooler = Pooler::with(&server, "pool_mode = transaction");
    let process = Process::connect(lenient_config(pooler.url())).await;
    let held = hold(&process.backend, "k").await;
    let waiter = process.wait_and_poll("k").await;
    release(&process.backend, &held).await;
    release(&process.backend, &waiter.expect_granted().await).await;

    // The lease is new at the sweep at which a direct connection would stop listening.
    process.skip(MILLISECOND * 4_500).await;
    let _guard = lock(&process, "later").await;
    for millis in [600, 1_000] {
        process.skip(MILLISECOND * millis).await;
        process.settle().await;
        process.settle().await;
    }
    assert_eq!(server.log().matches(r#""op":"extend""#).count(), 0);
}

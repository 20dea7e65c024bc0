//! Tests server crashes and hangs, stalled commits, and broken connections.

use std::time::Duration;

use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use leasehold::{
    Effect, ErrorKind, Extension, LockBackend as _, Locker, Release, Runtime, Timestamp,
    backend::{Acquire, TryAcquire},
};
use leasehold_postgres::PostgresBackend;
use leasehold_test_servers::{Log, PostgresServer, postgres::Pooler, secured::Identity};

use crate::support::{
    Database, LONG, RUNTIME, connect, execute, expect_granted, expect_in_time, lenient_config,
    query_i64, request, session, wait_for_waiters, wait_until,
};

const MINUTE: Duration = Duration::from_secs(60);

async fn wait_until_healthy(backend: &PostgresBackend) {
    wait_until("the server is back", || async { backend.health().await.is_ok() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_releases_tokens_and_a_waiter_survive_kill_9() {
    // With these settings, the WAL is flushed only if the backend requests it.
    let mut server =
        PostgresServer::start_with(&["synchronous_commit=off", "wal_writer_delay=10s"]);
    let backend = connect(server.url()).await;

    let kept = request("kept", MINUTE);
    let released = request("released", MINUTE);
    let first = expect_granted(&backend, &kept).await.token;
    let waiting = tokio::spawn({
        let backend = backend.clone();
        async move { backend.acquire(&request("kept", MINUTE), Timestamp::MAX).await }
    });
    wait_for_waiters(&backend, kept.key(), 1).await;
    let before = expect_granted(&backend, &released).await.token;
    backend.release(released.key(), released.id()).await.unwrap();

    server.kill();
    let error = backend.inspect(kept.key()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");

    server.start_again();
    wait_until_healthy(&backend).await;

    assert!(expect_granted(&backend, &request("released", MINUTE)).await.token > before);
    assert_eq!(
        backend.extend(kept.key(), kept.id(), kept.ttl()).await.unwrap(),
        Extension::Extended
    );
    assert!(!waiting.is_finished());

    assert_eq!(backend.release(kept.key(), kept.id()).await.unwrap(), Release::Released);
    let outcome = expect_in_time("the waiter's turn", waiting).await.unwrap().unwrap();
    assert!(matches!(outcome, Acquire::Granted(grant) if grant.token > first), "{outcome:?}");
}

#[tokio::test]
async fn paused_server_fails_calls_in_time_and_works_after_resuming() {
    let log = Log::start();
    let server = PostgresServer::start();
    connect(server.url()).await;
    // The backend's task runs on this thread, where the log is captured.
    let config = PostgresBackend::builder(server.url()).runtime(Runtime::tokio());
    let backend = config.connection_timeout(Duration::from_secs(2)).connect_lazy().unwrap();
    wait_until_healthy(&backend).await;
    let locker = Locker::new(backend.clone());
    let guard = locker.lock("kept").ttl(MINUTE).keep_alive().acquire().await.unwrap();

    server.pause();
    let sent = request("sent", MINUTE);
    let unsent = request("unsent", MINUTE);
    for (request, effect) in [(&sent, Effect::Unknown), (&unsent, Effect::None)] {
        let error =
            expect_in_time("the call fails", backend.try_acquire(request)).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, effect), "{error}");
        assert!(error.to_string().contains("no answer within 2s"), "{error}");
    }

    server.resume();
    wait_until_healthy(&backend).await;

    backend.release(sent.key(), sent.id()).await.unwrap();
    for key in ["sent", "unsent"] {
        expect_granted(&backend, &request(key, MINUTE)).await;
    }
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    assert!(log.count("can't be used") >= 1 && log.count("connected to the server again") >= 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connect_lazy_may_take_longer_than_op_timeout() {
    let server = PostgresServer::start();
    let locker = Locker::new(lenient_config(server.url()).connect_lazy().unwrap());

    server.pause();
    let acquiring = tokio::spawn(locker.try_acquire("k"));
    locker.runtime().sleep(locker.config().op_timeout() * 3 / 2).await;
    server.resume();
    assert!(acquiring.await.unwrap().unwrap().is_some());
    assert_eq!(locker.health().await.unwrap().quarantine, Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_response_has_unknown_effect_and_retry_succeeds() {
    let database = Database::new();
    let direct = connect(database.url()).await;
    let relay = database.relay();
    let backend = connect(relay.url()).await;
    let request = request("a", LONG);

    relay.cut_an_answer();
    let error = backend.try_acquire(&request).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    assert_eq!((error.operation(), error.key()), (Some("acquire"), Some(request.key())));

    let lease = direct.inspect(request.key()).await.unwrap().leases.remove(0);
    assert_eq!(expect_granted(&backend, &request).await.token, lease.token);
}

/// As in a paused process, the timer is noticed before the socket.
#[tokio::test]
async fn timely_response_is_accepted_even_if_read_late() {
    let server = PostgresServer::start();
    let request = request("a", MINUTE);
    let (runtime, clock) = Runtime::manual(1);
    let backend = lenient_config(server.url()).runtime(runtime).connect().await.unwrap();
    expect_granted(&backend, &request).await;

    server.pause();
    let mut releasing = backend.release(request.key(), request.id());
    assert!(futures::poll!(&mut releasing).is_pending());
    // The backend's task sends the release. It runs on this thread, which the loop below blocks.
    clock.settle().await;

    server.resume();
    let released = "SELECT count(*) FROM leasehold.claims WHERE NOT open";
    let deadline = RUNTIME.now() + LONG;
    let responded = "SELECT count(*) FROM pg_stat_activity
        WHERE query ^@ 'CALL' AND state = 'idle' AND wait_event = 'ClientRead'";
    for sql in [released, responded] {
        while server.sql(sql).trim() != "1" {
            assert!(RUNTIME.now() < deadline, "{sql}");
        }
    }

    clock.jump_to(backend.runtime().now() + LONG * 2);
    assert_eq!(releasing.await.unwrap(), Release::Released);
}

#[tokio::test]
async fn a_call_that_the_server_rolls_back_has_no_effect() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    let blocker = session(&url).await;

    blocker.batch_execute("BEGIN; LOCK leasehold.claims").await.unwrap();
    let error = backend.try_acquire(&request("a", LONG)).await.unwrap_err();
    let reported = (error.kind(), error.effect(), error.code());
    assert_eq!(reported, (ErrorKind::Unavailable, Effect::None, Some("55P03")));

    blocker.batch_execute("COMMIT").await.unwrap();
    expect_granted(&backend, &request("a", LONG)).await;
}

async fn assert_stalled_commits_leave_no_sessions(server: &PostgresServer, url: &str) {
    connect(server.url()).await;
    let backend = lenient_config(url).response_timeout(Duration::from_millis(500)).connect_lazy();
    let backend = backend.unwrap();
    let request = request("a", MINUTE);
    let watcher = session(&server.url()).await;

    // The retries find the lease of the first commit, which no standby has confirmed.
    for _ in 0..3 {
        wait_until("a commit has waited", || async {
            let error = backend.try_acquire(&request).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error:?}");
            query_i64(&watcher, "SELECT count(*) FROM leasehold.claims").await == 1
        })
        .await;
    }

    let stuck = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    wait_until("no session is stalled", || async { query_i64(&watcher, stuck).await == 0 }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_standby_grants_nothing_and_leaves_no_sessions() {
    let server = PostgresServer::start_with(&["synchronous_standby_names=missing"]);
    assert_stalled_commits_leave_no_sessions(&server, &server.url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn missing_standby_leaves_no_sessions_behind_pgbouncer() {
    let server = PostgresServer::start_with(&["synchronous_standby_names=missing"]);
    assert_stalled_commits_leave_no_sessions(&server, &Pooler::in_front_of(&server).url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn cancel_request_to_pgbouncer_stays_open_after_statement_ends() {
    let server = PostgresServer::start();
    let identity = Identity::self_signed(2100);
    let tls = format!(
        "client_tls_sslmode = allow\nclient_tls_cert_file = {}\nclient_tls_key_file = {}",
        server.write("pooler.crt", &identity.certificate).display(),
        server.write("pooler.key", &identity.key).display(),
    );
    let pooler = Pooler::with(&server, &tls);
    let blocker = session(&server.url()).await;
    // The pool keeps this connection to the server.
    connect(pooler.url()).await;
    let mut urls = vec![pooler.socket_url(), format!("{}?sslmode=disable", pooler.url())];
    urls.extend(cfg!(feature = "__tls").then(|| format!("{}?sslmode=no-verify", pooler.url())));

    // The server reads a cancellation a second after `lock_timeout` has ended the statement.
    server.sql("ALTER SYSTEM SET pre_auth_delay = 2");
    server.sql("SELECT pg_reload_conf()");

    for url in urls {
        let config = lenient_config(&url).response_timeout(Duration::from_millis(500));
        let backend = config.connect_lazy().unwrap();
        wait_until_healthy(&backend).await;

        blocker.batch_execute("BEGIN; LOCK leasehold.claims").await.unwrap();
        backend.try_acquire(&request("a", LONG)).await.unwrap_err();
        // A new session takes as long to authenticate as the cancel request.
        session(&server.url()).await;
        blocker.batch_execute("COMMIT").await.unwrap();

        let log = pooler.log();
        let closed_early = |line: &str| line.contains("nouser") && line.contains("unexpected eof");
        assert!(!log.lines().any(closed_early), "{url}: {log}");
        wait_until_healthy(&backend).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_do_not_pile_up_behind_long_stalled_commit() {
    let server = PostgresServer::start_with(&["synchronous_standby_names=missing"]);
    let first = connect(server.url()).await;
    let second = connect(server.url()).await;
    let watcher = session(&server.url()).await;

    tokio::spawn(async move { first.try_acquire(&request("a", LONG)).await });
    let stuck = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    wait_until("the commit stalls", || async { query_i64(&watcher, stuck).await == 1 }).await;

    execute(&server.url(), &format!("SET synchronous_commit = local; {}", shifted_clock(60))).await;
    let error = second.try_acquire(&request("b", LONG)).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    assert_eq!(query_i64(&watcher, stuck).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_wait_for_standby_has_unknown_effect() {
    let settings = ["synchronous_standby_names=missing", "client_min_messages=error"];
    let server = PostgresServer::start_with(&settings);
    let backend = connect(server.url()).await;
    let request = request("a", MINUTE);
    let key = request.key();
    let id = request.id();
    let watcher = session(&server.url()).await;

    // A `statement_timeout` has the same effect, at a time that a test can't choose.
    let cancel = "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity
        WHERE wait_event = 'SyncRep'";
    let calls: [BoxFuture<'_, _>; 4] = [
        backend.try_acquire(&request).map_ok(drop).boxed(),
        backend.try_acquire(&request).map_ok(drop).boxed(),
        backend.extend(key, id, request.ttl()).map_ok(drop).boxed(),
        backend.release(key, id).map_ok(drop).boxed(),
    ];

    for call in calls {
        let cancelling =
            wait_until("the commit stalls", || async { query_i64(&watcher, cancel).await == 1 });
        let error = tokio::join!(call, cancelling).0.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
        assert!(error.to_string().contains("no synchronous standby has confirmed"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_loses_lease_when_server_clock_steps_past_expiry() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    let locker = Locker::new(backend.clone());
    let guard = locker.lock("a").ttl(MINUTE).acquire().await.unwrap();

    execute(&url, &shifted_clock(120)).await;
    expect_in_time("the holder is notified", guard.lost()).await;
    assert!(matches!(backend.try_acquire(&request("a", LONG)).await, Ok(TryAcquire::Granted(_))));
}

/// SQL that sets the backend's clock on the server this many seconds ahead.
pub(crate) fn shifted_clock(seconds: impl std::fmt::Display) -> String {
    format!(
        "CREATE OR REPLACE FUNCTION leasehold.clock() RETURNS bigint LANGUAGE sql AS
        $$ SELECT ((date_part('epoch', clock_timestamp()) + {seconds}) * 1000000)::bigint $$"
    )
}

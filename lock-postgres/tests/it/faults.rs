//! Servers that crash or hang, and connections that break.

use std::time::Duration;

use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use leasehold::{
    Effect, ErrorKind, Extension, LockBackend as _, Locker, Release, Runtime, Timestamp,
    backend::{Acquire, TryAcquire},
};
use leasehold_postgres::PostgresBackend;
use leasehold_test_servers::{Log, PostgresServer, postgres::Pooler, secured::Identity};

use crate::support::{
    Database, LONG, RUNTIME, connect, granted, number, patient, request, run, session, soon, until,
    until_waiters,
};

const MINUTE: Duration = Duration::from_secs(60);

async fn until_it_answers(backend: &PostgresBackend) {
    until("the server is back", || async { backend.health().await.is_ok() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_releases_tokens_and_a_waiter_survive_kill_9() {
    // Nothing is written unless the backend asks for it.
    let mut server =
        PostgresServer::start_with(&["synchronous_commit=off", "wal_writer_delay=10s"]);
    let backend = connect(server.url()).await;
    let (kept, released) = (request("kept", MINUTE), request("released", MINUTE));
    let first = granted(&backend, &kept).await.token;
    let waiting = tokio::spawn({
        let backend = backend.clone();
        async move { backend.acquire(&request("kept", MINUTE), Timestamp::MAX).await }
    });
    until_waiters(&backend, kept.key(), 1).await;
    let before = granted(&backend, &released).await.token;
    backend.release(released.key(), released.id()).await.unwrap();

    server.kill();
    let error = backend.inspect(kept.key()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    server.start_again();
    until_it_answers(&backend).await;

    assert!(granted(&backend, &request("released", MINUTE)).await.token > before);
    assert_eq!(
        backend.extend(kept.key(), kept.id(), kept.ttl()).await.unwrap(),
        Extension::Extended
    );
    assert!(!waiting.is_finished());
    assert_eq!(backend.release(kept.key(), kept.id()).await.unwrap(), Release::Released);
    let outcome = soon("the waiter's turn", waiting).await.unwrap().unwrap();
    assert!(matches!(outcome, Acquire::Granted(grant) if grant.token > first), "{outcome:?}");
}

#[tokio::test]
async fn a_frozen_server_fails_calls_in_time_and_is_used_again_when_it_goes_on() {
    let (log, server) = (Log::start(), PostgresServer::start());
    connect(server.url()).await;
    // Its task logs on this thread.
    let config = PostgresBackend::builder(server.url()).runtime(Runtime::tokio());
    let backend = config.connection_timeout(Duration::from_secs(2)).connect_lazy().unwrap();
    until_it_answers(&backend).await;
    let locker = Locker::new(backend.clone());
    let guard = locker.lock("kept").ttl(MINUTE).keep_alive().acquire().await.unwrap();

    server.pause();
    let (sent, unsent) = (request("sent", MINUTE), request("unsent", MINUTE));
    for (request, effect) in [(&sent, Effect::Unknown), (&unsent, Effect::None)] {
        let error = soon("the call fails", backend.try_acquire(request)).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, effect), "{error}");
        assert!(error.to_string().contains("no answer within 2s"), "{error}");
    }
    server.resume();
    until_it_answers(&backend).await;

    backend.release(sent.key(), sent.id()).await.unwrap();
    for key in ["sent", "unsent"] {
        granted(&backend, &request(key, MINUTE)).await;
    }
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    assert!(log.count("can't be used") >= 1 && log.count("connected to the server again") >= 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_connection_that_takes_longer_than_a_call_may_does_not_fail_it() {
    let server = PostgresServer::start();
    let locker = Locker::new(patient(server.url()).connect_lazy().unwrap());
    server.pause();
    let trying = tokio::spawn(locker.try_acquire("k"));
    locker.runtime().sleep(locker.config().op_timeout() * 3 / 2).await;
    server.resume();
    assert!(trying.await.unwrap().unwrap().is_some());
    assert_eq!(locker.health().await.unwrap().quarantine, Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_answer_has_an_unknown_effect_and_the_call_can_be_repeated() {
    let database = Database::new();
    let (direct, relay) = (connect(database.url()).await, database.relay());
    let (backend, request) = (connect(relay.url()).await, request("a", LONG));
    relay.cut_an_answer();
    let error = backend.try_acquire(&request).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    assert_eq!((error.operation(), error.key()), (Some("acquire"), Some(request.key())));
    let lease = direct.inspect(request.key()).await.unwrap().leases.remove(0);
    assert_eq!(granted(&backend, &request).await.token, lease.token);
}

/// As in a process that was stopped, the timer is noticed before the socket.
#[tokio::test]
async fn an_answer_that_came_in_time_counts_although_it_is_read_late() {
    let (server, request) = (PostgresServer::start(), request("a", MINUTE));
    let (runtime, clock) = Runtime::manual(1);
    let backend = patient(server.url()).runtime(runtime).connect().await.unwrap();
    granted(&backend, &request).await;
    server.pause();
    let mut releasing = backend.release(request.key(), request.id());
    assert!(futures::poll!(&mut releasing).is_pending());
    // The backend's task sends it. That runs on this thread, which then stands still.
    clock.settle().await;
    server.resume();
    let (released, limit) =
        ("SELECT count(*) FROM leasehold.claims WHERE NOT open", RUNTIME.now() + LONG);
    let answered = "SELECT count(*) FROM pg_stat_activity
        WHERE query ^@ 'CALL' AND state = 'idle' AND wait_event = 'ClientRead'";
    for sql in [released, answered] {
        while server.sql(sql).trim() != "1" {
            assert!(RUNTIME.now() < limit, "{sql}");
        }
    }
    clock.jump_to(backend.runtime().now() + LONG * 2);
    assert_eq!(releasing.await.unwrap(), Release::Released);
}

#[tokio::test]
async fn a_call_that_the_server_rolls_back_has_no_effect() {
    let url = Database::new().url();
    let (backend, blocker) = (connect(&url).await, session(&url).await);
    blocker.batch_execute("BEGIN; LOCK leasehold.claims").await.unwrap();
    let error = backend.try_acquire(&request("a", LONG)).await.unwrap_err();
    let told = (error.kind(), error.effect(), error.code());
    assert_eq!(told, (ErrorKind::Unavailable, Effect::None, Some("55P03")));
    blocker.batch_execute("COMMIT").await.unwrap();
    granted(&backend, &request("a", LONG)).await;
}

async fn commits_leave_no_sessions(server: &PostgresServer, url: &str) {
    connect(server.url()).await;
    let backend = patient(url).response_timeout(Duration::from_millis(500)).connect_lazy();
    let (backend, request) = (backend.unwrap(), request("a", MINUTE));
    let watcher = session(&server.url()).await;
    // The repetitions find the lease of the first commit, which only this server has.
    for _ in 0..3 {
        until("a commit has waited", || async {
            let error = backend.try_acquire(&request).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error:?}");
            number(&watcher, "SELECT count(*) FROM leasehold.claims").await == 1
        })
        .await;
    }
    let stuck = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    until("none is left", || async { number(&watcher, stuck).await == 0 }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_that_wait_for_a_missing_standby_grant_nothing_and_leave_no_connections() {
    let server = PostgresServer::start_with(&["synchronous_standby_names=missing"]);
    commits_leave_no_sessions(&server, &server.url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn commits_that_wait_for_a_missing_standby_leave_no_sessions_behind_pgbouncer() {
    let server = PostgresServer::start_with(&["synchronous_standby_names=missing"]);
    commits_leave_no_sessions(&server, &Pooler::in_front_of(&server).url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn a_cancellation_stays_open_for_pgbouncer_after_its_statement_has_ended() {
    let (server, identity) = (PostgresServer::start(), Identity::self_signed(2100));
    let tls = format!(
        "client_tls_sslmode = allow\nclient_tls_cert_file = {}\nclient_tls_key_file = {}",
        server.write("pooler.crt", &identity.certificate).display(),
        server.write("pooler.key", &identity.key).display(),
    );
    let (pooler, blocker) = (Pooler::with(&server, &tls), session(&server.url()).await);
    // The pool keeps this connection to the server.
    connect(pooler.url()).await;
    let mut urls = vec![pooler.socket_url(), format!("{}?sslmode=disable", pooler.url())];
    urls.extend(cfg!(feature = "__tls").then(|| format!("{}?sslmode=no-verify", pooler.url())));
    // The server reads a cancellation a second after `lock_timeout` has ended the statement.
    server.sql("ALTER SYSTEM SET pre_auth_delay = 2");
    server.sql("SELECT pg_reload_conf()");
    for url in urls {
        let config = patient(&url).response_timeout(Duration::from_millis(500));
        let backend = config.connect_lazy().unwrap();
        until_it_answers(&backend).await;
        blocker.batch_execute("BEGIN; LOCK leasehold.claims").await.unwrap();
        backend.try_acquire(&request("a", LONG)).await.unwrap_err();
        // This takes as long as the cancellation.
        session(&server.url()).await;
        blocker.batch_execute("COMMIT").await.unwrap();
        let log = pooler.log();
        let closed_early = |line: &str| line.contains("nouser") && line.contains("unexpected eof");
        assert!(!log.lines().any(closed_early), "{url}: {log}");
        until_it_answers(&backend).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_session_joins_a_commit_that_has_long_waited_for_a_missing_standby() {
    let server = PostgresServer::start_with(&["synchronous_standby_names=missing"]);
    let first = connect(server.url()).await;
    let second = connect(server.url()).await;
    let watcher = session(&server.url()).await;
    tokio::spawn(async move { first.try_acquire(&request("a", LONG)).await });
    let stuck = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    until("it waits", || async { number(&watcher, stuck).await == 1 }).await;

    run(&server.url(), &format!("SET synchronous_commit = local; {}", shifted_clock(60))).await;
    let error = second.try_acquire(&request("b", LONG)).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    assert_eq!(number(&watcher, stuck).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_whose_wait_for_the_standby_is_cut_short_has_an_unknown_effect() {
    let settings = ["synchronous_standby_names=missing", "client_min_messages=error"];
    let server = PostgresServer::start_with(&settings);
    let (backend, request) = (connect(server.url()).await, request("a", MINUTE));
    let (key, id, watcher) = (request.key(), request.id(), session(&server.url()).await);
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
        let cut_short = until("it waits", || async { number(&watcher, cancel).await == 1 });
        let error = tokio::join!(call, cut_short).0.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
        assert!(error.to_string().contains("no synchronous standby has confirmed"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_of_the_servers_clock_ends_a_lease_for_its_holder_too() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    let locker = Locker::new(backend.clone());
    let guard = locker.lock("a").ttl(MINUTE).acquire().await.unwrap();
    run(&url, &shifted_clock(120)).await;
    soon("the holder is told", guard.lost()).await;
    assert!(matches!(backend.try_acquire(&request("a", LONG)).await, Ok(TryAcquire::Granted(_))));
}

/// SQL that sets the backend's clock on the server this many seconds ahead.
pub(crate) fn shifted_clock(seconds: i32) -> String {
    format!(
        "CREATE OR REPLACE FUNCTION leasehold.clock() RETURNS bigint LANGUAGE sql AS
        $$ SELECT ((date_part('epoch', clock_timestamp()) + {seconds}) * 1000000)::bigint $$"
    )
}

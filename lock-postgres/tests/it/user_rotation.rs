//! Tests jobs, elections and leases while the database user is replaced or loses a privilege.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU32, Ordering},
};

use leasehold::{Config, Effect, ErrorKind, LockBackend as _, LockKey, Locker, Result};
use leasehold_postgres::{BACKEND_SQL, Credentials};
use leasehold_test_servers::{PostgresServer, postgres::Pooler};
use tokio::task::JoinHandle;

use crate::support::{
    LONG, SECOND, connect, expect_in_time, lenient_config, request, session, wait_for_waiters,
    wait_until,
};

/// A server on which the role `shop` owns the schema, and the users `v1` to `v3` are its members.
struct TestEnv {
    server: PostgresServer,
    url: String,
    /// The user that the credentials provider returns.
    user: Arc<Mutex<&'static str>>,
}

impl TestEnv {
    fn new() -> Self {
        let server = PostgresServer::start();
        server.sql("CREATE ROLE shop; GRANT CREATE ON DATABASE postgres TO shop");
        server.sql(&format!("SET ROLE shop; {BACKEND_SQL}"));
        for user in ["v1", "v2", "v3"] {
            server.sql(&format!("CREATE ROLE {user} LOGIN IN ROLE shop"));
        }

        Self { url: server.url(), server, user: Arc::new(Mutex::new("v1")) }
    }

    /// Routes the lockers through a PgBouncer that has a pool for each user.
    fn with_pooler() -> (Self, Pooler) {
        let env = Self::new();
        let users = env.server.write("users", "\"v1\" \"\"\n\"v2\" \"\"\n\"v3\" \"\"\n");
        let settings = format!(
            "auth_type = trust\nauth_file = {}\n[databases]\npostgres = host=127.0.0.1 port={}",
            users.display(),
            env.server.port(),
        );
        let pooler = Pooler::with(&env.server, &settings);

        (Self { url: pooler.url(), ..env }, pooler)
    }

    fn provide(&self, user: &'static str) {
        *self.user.lock().unwrap() = user;
    }

    async fn connect_locker(&self) -> Locker {
        let user = Arc::clone(&self.user);
        let config = lenient_config(&self.url).credentials(move || {
            let credentials = Credentials::new(*user.lock().unwrap(), "unused");
            async { Result::<_>::Ok(credentials) }
        });
        // PgBouncer keeps a dropped user waiting once its pool is empty.
        let config = config.connection_timeout(LONG / 2);
        let timeouts = Config::builder().op_timeout(LONG).ttl(LONG * 4).build().unwrap();

        Locker::with_config(config.connect().await.unwrap(), timeouts)
    }
}

/// A job that counts its runs.
struct CountingJob {
    runs: Arc<AtomicU32>,
    task: JoinHandle<Result<()>>,
}

impl CountingJob {
    fn spawn(locker: &Locker) -> Self {
        let runs = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&runs);
        let task = tokio::spawn(locker.job("report", SECOND * 2).run(move |_, _| {
            counter.fetch_add(1, Ordering::SeqCst);
            async { Result::<()>::Ok(()) }
        }));

        Self { runs, task }
    }

    /// Waits for two runs, since the first may have acquired its lock before this call.
    async fn wait_for_new_run(&self) {
        let target = self.runs.load(Ordering::SeqCst) + 2;
        wait_until("the job runs again", || async {
            assert!(!self.task.is_finished(), "the job has ended");
            self.runs.load(Ordering::SeqCst) >= target
        })
        .await;
    }
}

async fn assert_job_and_follower_survive(env: &TestEnv, rotations: &[(&'static str, &str)]) {
    let admin = connect(env.server.url()).await;
    let leader = Locker::new(admin.clone()).lock("relay").keep_alive().await.unwrap();

    // Each has its own connection, so that neither reconnects for the other.
    let job = CountingJob::spawn(&env.connect_locker().await);
    let follower = tokio::spawn(env.connect_locker().await.election("relay").lead(async |_| ()));
    wait_for_waiters(&admin, &LockKey::new("relay").unwrap(), 1).await;

    for (next_user, retire_old_user) in rotations {
        env.provide(next_user);
        env.server.sql(retire_old_user);
        job.wait_for_new_run().await;
    }

    drop(leader);
    expect_in_time("the follower is elected", follower).await.unwrap().unwrap();
}

const ROTATIONS: [(&str, &str); 2] = [("v2", "DROP ROLE v1"), ("v3", "REVOKE shop FROM v2")];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_and_election_survive_rotation() {
    assert_job_and_follower_survive(&TestEnv::new(), &ROTATIONS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn job_and_election_survive_rotation_behind_pgbouncer() {
    let (env, _pooler) = TestEnv::with_pooler();
    assert_job_and_follower_survive(&env, &ROTATIONS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_and_election_survive_recreation_of_the_same_user() {
    let recreation = ("v1", "DROP ROLE v1; CREATE ROLE v1 LOGIN IN ROLE shop");
    assert_job_and_follower_survive(&TestEnv::new(), &[recreation; 2]).await;
}

/// PgBouncer still accepts the dropped user, and serves it from the sessions in its pool.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn job_waits_for_late_credentials_behind_pgbouncer() {
    let (env, _pooler) = TestEnv::with_pooler();
    let locker = env.connect_locker().await;

    // Fill the pool, because each failed connection can take one of its sessions with it.
    let mut clients = Vec::new();
    for _ in 0..4 {
        let client = session(&env.url.replace("postgres@", "v1@")).await;
        client.batch_execute("BEGIN").await.unwrap();
        clients.push(client);
    }
    for client in clients {
        client.batch_execute("COMMIT").await.unwrap();
    }

    // The first call fails on the old connection, and the second while connecting.
    env.server.sql("DROP ROLE v1");
    for code in ["42501", "42704"] {
        let error = locker.health().await.unwrap_err();
        assert_eq!((error.kind(), error.code()), (ErrorKind::Denied, Some(code)), "{error}");
    }

    let rejections = || env.server.log().matches("invalid role OID").count();
    let before = rejections();
    let job = CountingJob::spawn(&locker);
    wait_until("the job is rejected", || async { rejections() > before }).await;

    env.provide("v2");
    job.wait_for_new_run().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotation_denies_one_request_and_keeps_leases() {
    let env = TestEnv::new();
    let locker = env.connect_locker().await;
    let guard = locker.acquire("held").await.unwrap();

    env.provide("v2");
    env.server.sql("DROP ROLE v1");
    let error = locker.acquire("new").await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Denied, Some("42501")), "{error}");
    assert_eq!(error.effect(), Effect::None);

    assert!(locker.acquire("new").await.unwrap().is_valid());
    guard.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denial_after_commit_has_unknown_effect() {
    let env = TestEnv::new();
    let backend = connect(env.server.url_of("v1", "postgres")).await;
    // The user loses its privileges just as its grant commits, before the call waits for the disk.
    env.server.sql(
        "CREATE FUNCTION retire() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
            AS 'BEGIN REVOKE shop FROM v1; RETURN NULL; END';
        CREATE TRIGGER retire AFTER INSERT ON leasehold.claims
            FOR EACH ROW EXECUTE FUNCTION retire()",
    );

    let error = backend.try_acquire(&request("a", LONG)).await.unwrap_err();
    assert_eq!(env.server.sql("SELECT count(*) FROM leasehold.claims"), "1");
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Denied, Effect::Unknown), "{error}");
}

async fn assert_missing_privilege_ends_job_and_election(env: &TestEnv) {
    // A new connection detects only the second of these.
    for revocation in ["REVOKE INSERT ON leasehold.claims FROM shop", "REVOKE shop FROM v1"] {
        let worker = env.connect_locker().await;
        let candidate = env.connect_locker().await;

        env.server.sql(revocation);
        let job = CountingJob::spawn(&worker);
        let error = expect_in_time("the job ends", job.task).await.unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{revocation}: {error}");

        let election = candidate.election("relay").lead(async |_| ());
        let error = expect_in_time("the election ends", election).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{revocation}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_privilege_ends_job_and_election() {
    assert_missing_privilege_ends_job_and_election(&TestEnv::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn missing_privilege_ends_job_and_election_behind_pgbouncer() {
    let (env, _pooler) = TestEnv::with_pooler();
    assert_missing_privilege_ends_job_and_election(&env).await;
}

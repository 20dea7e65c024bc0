//! Tests jobs, elections and leases while the database user is replaced or loses a privilege.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU32, Ordering},
};

use leasehold::{Config, Effect, ErrorKind, LockBackend as _, LockKey, Locker, Result};
use leasehold_postgres::{BACKEND_SQL, Credentials, PostgresConfig};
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

    /// Requires the password `first` from `v1`.
    fn with_password() -> Self {
        let mut env = Self::new();
        let rules = "host all postgres 127.0.0.1/32 trust\nhost all v1 127.0.0.1/32 scram-sha-256";
        env.server.write("data/pg_hba.conf", rules);
        env.server.restart();
        env.server.sql("ALTER ROLE v1 PASSWORD 'first'");
        env
    }

    /// Routes the lockers through a PgBouncer that has a pool for each user.
    fn with_pooler() -> (Self, Pooler) {
        Self::new().behind_pooler("\"v1\" \"\"\n\"v2\" \"\"\n\"v3\" \"\"\n", "")
    }

    /// `users` is PgBouncer's password file, and `extra` is one more line of its settings.
    fn behind_pooler(self, users: &str, extra: &str) -> (Self, Pooler) {
        let users = self.server.write("users", users);
        let settings = format!(
            "{extra}\nauth_type = trust\n\
             auth_file = {}\n[databases]\npostgres = host=127.0.0.1 port={}",
            users.display(),
            self.server.port(),
        );
        let pooler = Pooler::with(&self.server, &settings);

        (Self { url: pooler.url(), ..self }, pooler)
    }

    fn provide(&self, user: &'static str) {
        *self.user.lock().unwrap() = user;
    }

    async fn connect_locker(&self) -> Locker {
        let user = Arc::clone(&self.user);
        // The provider must override the fixed user of `login`.
        let config = lenient_config(&self.url).login(Credentials::new("v1", "unused"));
        let config = config.credentials(move || {
            let credentials = Credentials::new(*user.lock().unwrap(), "unused");
            async { Result::<_>::Ok(credentials) }
        });
        connect_locker_with(config).await
    }

    fn url_of_v1(&self) -> String {
        self.url.replace("postgres@", "v1@")
    }
}

async fn connect_locker_with(config: PostgresConfig) -> Locker {
    // PgBouncer keeps a dropped user waiting once its pool is empty.
    let config = config.connection_timeout(LONG / 2);
    let timeouts = Config::builder().op_timeout(LONG).ttl(LONG * 4).build().unwrap();

    Locker::with_config(config.connect().await.unwrap(), timeouts)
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
        let client = session(&env.url_of_v1()).await;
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

async fn assert_job_is_denied(locker: &Locker) {
    let job = CountingJob::spawn(locker);
    let error = expect_in_time("the job ends", job.task).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
}

async fn assert_election_is_denied(locker: &Locker) {
    let election = locker.election("relay").lead(async |_| ());
    let error = expect_in_time("the election ends", election).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
}

/// The job fails on the old connection, and the election while connecting.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_fixed_user_ends_job_and_election() {
    let env = TestEnv::new();
    let login = || Credentials::new("v1", "unused");
    let without_user = || lenient_config(env.url.replace("postgres@", ""));

    for config in [
        lenient_config(env.url_of_v1()),
        lenient_config(env.url_of_v1()).listen(env.url_of_v1()),
        without_user().login(login()),
        without_user().credentials(move || async move { Result::<_>::Ok(login()) }).login(login()),
        without_user().libpq_variables(|name| (name == "PGUSER").then(|| "v1".to_owned())),
    ] {
        let locker = connect_locker_with(config).await;

        env.server.sql("DROP ROLE v1");
        assert_job_is_denied(&locker).await;
        assert_election_is_denied(&locker).await;

        env.server.sql("CREATE ROLE v1 LOGIN IN ROLE shop");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn dropped_fixed_user_ends_job_and_election_behind_pgbouncer() {
    // Each has its own pool, because a failed connection can take the last session with it.
    let setups = [TestEnv::with_pooler(), TestEnv::with_pooler()];
    let connect_and_drop_user = async |(env, _): &(TestEnv, Pooler)| {
        let locker = connect_locker_with(lenient_config(env.url_of_v1())).await;
        env.server.sql("DROP ROLE v1");
        locker
    };

    assert_job_is_denied(&connect_and_drop_user(&setups[0]).await).await;
    assert_election_is_denied(&connect_and_drop_user(&setups[1]).await).await;
}

/// The client's login is fixed, but PgBouncer chooses the role. In session mode, a reload leaves
/// the old role's sessions open.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn job_survives_when_pgbouncer_rotates_its_own_user() {
    let server = TestEnv::new().server;
    let connect_as = |user| {
        let port = server.port();
        let entry = format!("[databases]\npostgres = host=127.0.0.1 port={port} user={user}\n");
        server.write("databases.ini", &entry)
    };
    let databases = connect_as("v1");
    let settings =
        format!("pool_mode = session\nadmin_users = postgres\n%include {}", databases.display());
    let pooler = Pooler::with(&server, &settings);
    let named = connect_locker_with(lenient_config(pooler.url())).await;
    let unnamed = connect_locker_with(lenient_config(pooler.url().replace("postgres@", ""))).await;

    connect_as("v2");
    let console = session(&format!("{}?dbname=pgbouncer", pooler.url())).await;
    console.batch_execute("RELOAD").await.unwrap();
    server.sql("DROP ROLE v1");

    let denials = || server.log().matches("permission denied").count();
    for locker in [named, unnamed] {
        let before = denials();
        let job = CountingJob::spawn(&locker);
        job.wait_for_new_run().await;
        job.task.abort();
        assert!(denials() > before, "the old session was not used");
    }
}

/// Starts a job and a candidate, and calls `restore` after the server has logged `rejection`
/// repeatedly.
async fn assert_job_and_election_outlast(
    env: &TestEnv,
    [worker, candidate]: &[Locker; 2],
    rejection: &str,
    restore: impl FnOnce() + Send,
) {
    let rejections = || env.server.log().matches(rejection).count();
    let election = tokio::spawn(candidate.election("relay").lead(async |_| ()));
    wait_until("the candidate retries", || async { rejections() >= 2 }).await;

    let job = CountingJob::spawn(worker);
    let target = rejections() + 6;
    wait_until("the retries continue", || async { rejections() >= target }).await;

    restore();
    job.wait_for_new_run().await;
    expect_in_time("the candidate is elected", election).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_and_election_wait_for_late_credentials() {
    let env = TestEnv::new();
    let lockers = [env.connect_locker().await, env.connect_locker().await];

    env.server.sql("DROP ROLE v1");
    let rejection = r#"role "v1" does not exist"#;
    assert_job_and_election_outlast(&env, &lockers, rejection, || env.provide("v2")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fixed_user_survives_recreation_and_restored_password() {
    let env = TestEnv::with_password();
    let config = || lenient_config(&env.url).login(Credentials::new("v1", "first"));
    let lockers = [connect_locker_with(config()).await, connect_locker_with(config()).await];

    env.server.sql("DROP ROLE v1; CREATE ROLE v1 LOGIN PASSWORD 'first' IN ROLE shop");
    for locker in &lockers {
        let election = locker.election("startup").lead(async |_| ());
        expect_in_time("the candidate is elected", election).await.unwrap();
    }

    assert_job_and_election_outlast_a_wrong_password(&env, &lockers).await;
}

async fn assert_job_and_election_outlast_a_wrong_password(env: &TestEnv, lockers: &[Locker; 2]) {
    env.server.sql("ALTER ROLE v1 PASSWORD 'second'");
    env.server
        .sql("SELECT pg_terminate_backend(pid, 9000) FROM pg_stat_activity WHERE usename = 'v1'");

    let restore = || drop(env.server.sql("ALTER ROLE v1 PASSWORD 'first'"));
    assert_job_and_election_outlast(env, lockers, "authentication failed", restore).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn fixed_user_survives_restored_password_behind_pgbouncer() {
    let env = TestEnv::with_password();
    let (env, _pooler) = env.behind_pooler("\"v1\" \"first\"\n", "server_login_retry = 0");
    let config = || lenient_config(env.url_of_v1());
    let lockers = [connect_locker_with(config()).await, connect_locker_with(config()).await];

    assert_job_and_election_outlast_a_wrong_password(&env, &lockers).await;
}

//! What the releases stored, and their clients, on today's schema; and today's client on the
//! schemas of `f339d2c` (1), `c414c05` (2), `264d818` (2, in another schema) and `a7b9c8e` (3).

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

use futures::future::join_all;
use leasehold::{LeaseId, LockBackend as _, LockKey, Locker, Release, Timestamp, backend::Acquire};
use leasehold_postgres::{BACKEND_SQL, FENCE_SQL, STALE_FENCE, Severity};
use serde_json::{Value, json};
use tokio_postgres::{Client, types::Type};

use crate::{
    preflight::findings,
    support::{
        Database, LONG, RUNTIME, connect, granted, new_user, number, patient, request, run,
        session, soon, until, until_waiters,
    },
};

pub(crate) const SCHEMA_1: &str = include_str!("released/schema_1.sql");
pub(crate) const SCHEMA_2: &str = include_str!("released/schema_2.sql");
pub(crate) const SCHEMA_3: &str = include_str!("released/schema_3.sql");
const VERSION: &str = "SELECT version::bigint FROM leasehold.meta";

/// The released schema with its data, which belongs to one user and is granted to another.
struct Released {
    superuser: String,
    owner: String,
    application: String,
}

impl Released {
    async fn new() -> Self {
        Self::with(SCHEMA_1, include_str!("released/data_1.sql")).await
    }

    async fn second() -> Self {
        Self::with(SCHEMA_2, include_str!("released/data_2.sql")).await
    }

    async fn with(schema: &str, data: &str) -> Self {
        let (owner, user) = (new_user(), new_user());
        let database = Database::with(&format!("OWNER {owner}"));
        let script = format!(
            "{schema}\n{data}\nGRANT USAGE ON SCHEMA leasehold TO {user};
            GRANT EXECUTE ON ALL ROUTINES IN SCHEMA leasehold TO {user}"
        );
        let (owner, application) = (database.url_as(&owner), database.url_as(&user));
        run(&owner, &script).await;
        Self { superuser: database.url(), owner, application }
    }

    async fn version(&self) -> i64 {
        number(&session(&self.superuser).await, VERSION).await
    }
}

/// Sends the statements of a released client.
struct OldClient(Client);

impl OldClient {
    async fn connect(url: &str) -> Self {
        let client = Self(session(url).await);
        assert_eq!(client.ask(include_str!("released/facts_1.sql"), &[]).await["may_lock"], true);
        let status = "SELECT pg_catalog.to_json(status)::text FROM leasehold.status() AS status";
        assert_eq!(client.ask(status, &[]).await["oldest_client"], 1);
        client
    }

    async fn ask(&self, sql: &str, parameters: &[&str]) -> Value {
        let parameters: Vec<_> = parameters.iter().map(|text| (text as _, Type::TEXT)).collect();
        serde_json::from_str(self.0.query_typed(sql, &parameters).await.unwrap()[0].get(0)).unwrap()
    }

    async fn call(&self, op: &str, key: &str, id: LeaseId) -> Value {
        let client = "leasehold_polls_0123456789abcdef";
        let batch = json!([{"op": op, "keys": [key], "id": id.expose_hex(), "ttl": 30_000_000,
            "permits": 1, "lim": 0, "hold": null, "holder": "\thost\t1", "client": client,
            "wait": 30_000_000, "old": null}]);
        let reply = self.ask("CALL leasehold.run($1, $2)", &[client, &batch.to_string()]).await;
        reply["answers"][0].clone()
    }
}

/// The settings, leases and fences of the stored data, as a user with the stored grants.
async fn all_is_there(it: &Released) {
    let mut found = patient(&it.application).preflight().await.unwrap();
    if it.version().await == 2 {
        assert!(found.remove(0).reason.contains("slow commits can cost leases"));
    }
    assert!(found[0].reason.contains("wait 00:00:45") && found.len() == 2, "{found:?}");

    let (backend, key) = (connect(&it.application).await, LockKey::new("held").unwrap());
    let locker = Locker::new(backend.clone());
    let pool = locker.inspect("pool").await.unwrap().leases;
    assert_eq!(pool.iter().map(|lease| lease.permits).collect::<Vec<_>>(), [2]);
    assert!(locker.semaphore("pool", 3).permits(2).fail_fast().acquire().await.is_err());
    let held = backend.inspect(&key).await.unwrap().leases.remove(0);
    assert_eq!(held.holder.label(), Some("reporter"));
    let released = backend.release(&key, LeaseId::from_bytes([0x11; 16])).await;
    assert_eq!(released.unwrap(), Release::Released);
    assert!(locker.acquire("held").await.unwrap().token() > held.token);

    let fencing = session(&it.application).await;
    for stale in ["'account:7', 8", "'account:7', 7, shared => true", "'forgotten', 2"] {
        let refused = fencing.batch_execute(&format!("SELECT leasehold.fence({stale})")).await;
        assert_eq!(refused.unwrap_err().code().unwrap().code(), STALE_FENCE, "{stale}");
    }
    fencing.batch_execute("SELECT leasehold.fence('idle', 3)").await.unwrap();
}

#[tokio::test]
async fn leases_fences_settings_and_grants_outlast_an_upgrade_by_the_owner_or_a_superuser() {
    for by_superuser in [false, true] {
        let it = Released::new().await;
        assert_eq!(findings(&patient(&it.application)).await[0], ("schema", Severity::Warn));
        assert_eq!(findings(&patient(&it.owner)).await[0], ("schema", Severity::Note));
        assert_eq!(it.version().await, 1);
        connect(if by_superuser { &it.superuser } else { &it.owner }).await;
        assert_eq!(it.version().await, 3);
        all_is_there(&it).await;
    }
}

#[tokio::test]
async fn the_released_schema_2_serves_as_it_is_and_after_the_script_of_today() {
    for runs_script in [false, true] {
        let it = Released::second().await;
        if runs_script {
            run(&it.owner, BACKEND_SQL).await;
        }
        all_is_there(&it).await;
    }
}

#[tokio::test]
async fn the_released_schema_3_serves_as_it_is_and_after_the_script_of_today() {
    for runs_script in [false, true] {
        let released = Released::with(SCHEMA_3, include_str!("released/data_3.sql")).await;
        if runs_script {
            run(&released.owner, BACKEND_SQL).await;
        }
        all_is_there(&released).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_clients_take_turns_without_an_error_before_during_and_after_the_upgrade() {
    old_clients_take_turns(Released::new().await, SCHEMA_1).await;
    old_clients_take_turns(Released::second().await, SCHEMA_2).await;
}

async fn old_clients_take_turns(it: Released, old_script: &str) {
    let (turns, is_held, done) =
        (AtomicU32::new(0), AtomicBool::new(false), AtomicBool::new(false));
    let take_turns = async |_| {
        let old = OldClient::connect(&it.application).await;
        while !done.load(SeqCst) {
            let id = RUNTIME.lease_id();
            while old.call("acquire", "a", id).await.get("held").is_some() {}
            assert!(!is_held.swap(true, SeqCst));
            assert_eq!(old.call("extend", "a", id).await, json!({"done": true}));
            is_held.store(false, SeqCst);
            assert_eq!(old.call("release", "a", id).await, json!({"done": true}));
            turns.fetch_add(1, SeqCst);
        }
    };
    let upgrade = async {
        until("they work", || async { turns.load(SeqCst) > 10 }).await;
        // It gives way if a call is slow.
        until("it is upgraded", || async {
            connect(&it.owner).await;
            it.version().await == 3
        })
        .await;
        turns.store(0, SeqCst);
        let locker = Locker::new(connect(&it.application).await);
        let guard = locker.lock("a").wait(LONG).acquire().await.unwrap();
        assert!(!is_held.load(SeqCst));
        guard.release().await.unwrap();
        until("they go on", || async { turns.load(SeqCst) > 10 }).await;
        done.store(true, SeqCst);
    };
    tokio::join!(join_all((0..3).map(take_turns)), upgrade);

    run(&it.owner, old_script).await;
    OldClient::connect(&it.application).await;
    assert_eq!(findings(&patient(&it.application)).await, [("replicas", Severity::Note)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_can_not_upgrade_works_on_schema_1_where_each_waiter_keeps_its_own_place() {
    let it = Released::new().await;
    run(&it.application, BACKEND_SQL).await;
    let (backend, held) = (connect(&it.application).await, request("a", LONG));
    assert_eq!(it.version().await, 1);
    granted(&backend, &held).await;
    let take_a_turn = async |_| {
        let request = request("a", LONG);
        let outcome = backend.acquire(&request, Timestamp::MAX).await;
        assert!(matches!(outcome, Ok(Acquire::Granted(_))), "{outcome:?}");
        backend.release(request.key(), request.id()).await.unwrap();
    };
    let release = async {
        until_waiters(&backend, held.key(), 3).await;
        let places = "SELECT count(*) FROM leasehold.claims
            WHERE key = 'a' AND state = 'waiting' AND ends > since + 4000000";
        let watcher = session(&it.superuser).await;
        until("all are renewed", || async { number(&watcher, places).await == 3 }).await;
        backend.release(held.key(), held.id()).await.unwrap();
    };
    soon("all have their turn", async { tokio::join!(join_all((0..3).map(take_a_turn)), release) })
        .await;
}

#[tokio::test]
async fn an_upgrade_gives_way_to_a_dump_and_the_client_works_meanwhile() {
    let it = Released::new().await;
    let dump = session(&it.superuser).await;
    dump.batch_execute("BEGIN; LOCK leasehold.claims IN ACCESS SHARE MODE").await.unwrap();
    granted(&connect(&it.owner).await, &request("a", LONG)).await;
    assert_eq!(it.version().await, 1);
    dump.batch_execute("COMMIT").await.unwrap();
    run(&it.owner, BACKEND_SQL).await;
    assert_eq!(it.version().await, 3);
}

#[tokio::test]
async fn the_fence_is_upgraded_alone_and_the_script_leaves_the_session_as_it_was() {
    let it = Released::new().await;
    let migration = session(&it.superuser).await;
    let long_name = "SELECT leasehold.fence(repeat('x', 600), 7)";
    migration.batch_execute(long_name).await.unwrap_err();
    migration.batch_execute(&format!("{FENCE_SQL} {long_name}")).await.unwrap();
    assert_eq!(it.version().await, 1);

    migration.batch_execute(&format!("BEGIN; {BACKEND_SQL}")).await.unwrap();
    let unchanged = "SELECT count(*)
        WHERE current_user = 'postgres' AND current_setting('lock_timeout') = '0'";
    assert_eq!(number(&migration, unchanged).await, 1);
}

/// As on a logical subscriber whose publisher was upgraded: rows are copied, and functions are not.
#[tokio::test]
async fn schema_2_with_the_data_of_schema_3_serves_as_it_is_and_is_upgraded() {
    let it = Released::second().await;
    run(&it.owner, "UPDATE leasehold.meta SET version = 3").await;
    granted(&connect(&it.application).await, &request("a", LONG)).await;
    assert_eq!(findings(&patient(&it.application)).await[0], ("schema", Severity::Warn));
    connect(&it.owner).await;
    all_is_there(&it).await;
}

/// The sample was restored beside the settings of an installation, and then a standby was promoted.
#[tokio::test]
async fn a_released_schema_of_another_name_that_a_restore_has_broken_is_repaired() {
    let url = Database::new().url();
    run(&url, include_str!("released/schema_2_shop.sql")).await;
    run(&url, include_str!("released/data_2_shop.sql")).await;
    let config = patient(&url).lock_schema("shop");
    let running = config.clone().without_install().connect().await.unwrap();
    run(&url, "UPDATE shop.leasehold_meta SET timeline = '0'").await;
    assert_eq!(running.health().await.unwrap_err().code(), Some("P0003"));

    config.connect().await.unwrap();
    let released =
        running.release(&LockKey::new("held").unwrap(), LeaseId::from_bytes([0x11; 16])).await;
    assert_eq!(released.unwrap(), Release::Released);
    let sql = session(&url).await;
    let wait = "SELECT sum(date_part('epoch', failover_wait))::bigint FROM shop.leasehold_meta";
    assert_eq!(number(&sql, wait).await, 45);
    let refused = sql.batch_execute(r#"SELECT shop.fence('"shop".held', 8)"#).await;
    assert_eq!(refused.unwrap_err().code().unwrap().code(), STALE_FENCE);
}

#[test]
fn the_scripts_have_nothing_that_sqlalchemy_takes_for_a_parameter() {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let is_parameter =
        |it: &[u8]| it[1] == b':' && it[0] != b':' && !is_word(it[0]) && is_word(it[2]);
    assert!(!BACKEND_SQL.as_bytes().windows(3).any(is_parameter));
}

/// From PostgreSQL 16 on, who has created a role is its member, but may not act as that role.
#[tokio::test]
async fn the_admin_of_a_hosted_database_is_given_the_grant_that_lets_it_upgrade() {
    let admin = new_user();
    let owner = crate::support::unique("owner");
    let database = Database::with(&format!("OWNER {admin}"));
    let as_admin = database.url_as(&admin);
    let superuser = session(&database.url()).await;
    run(&database.url(), &format!("ALTER ROLE {admin} CREATEROLE")).await;
    let name = &database.name;
    run(
        &as_admin,
        &format!("CREATE ROLE {owner} LOGIN; GRANT CREATE ON DATABASE {name} TO {owner}"),
    )
    .await;
    let installation = format!(
        "{SCHEMA_2} GRANT USAGE ON SCHEMA leasehold TO {admin};
        GRANT EXECUTE ON ALL ROUTINES IN SCHEMA leasehold TO {admin}"
    );
    run(&database.url_as(&owner), &installation).await;
    let finding = async || {
        let found = patient(&as_admin).preflight().await.unwrap();
        found.into_iter().find(|finding| finding.check == "schema").unwrap()
    };

    run(&as_admin, BACKEND_SQL).await;
    connect(&as_admin).await;
    assert_eq!(number(&superuser, VERSION).await, 2);
    let warning = finding().await;
    assert_eq!(warning.severity, Severity::Warn);
    let grant = &warning.remedy[warning.remedy.find("GRANT").unwrap()..];
    let log = leasehold_test_servers::PostgresServer::shared().log();
    assert!(log.contains(grant), "the script does not name `{grant}`");

    run(&as_admin, grant).await;
    assert_eq!(finding().await.remedy, "connecting upgrades it");
    connect(&as_admin).await;
    assert_eq!(number(&superuser, VERSION).await, 3);
}

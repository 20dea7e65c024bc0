//! Tests the installation and repair of the schema, and the privileges that they need.

use futures::future::join_all;
use leasehold::{Effect, ErrorKind, LockBackend as _};
use leasehold_postgres::{BACKEND_SQL, FENCE_SQL, FailoverCause, Severity};

use crate::{
    preflight::findings,
    support::{
        CPU_HEAVY, Database, LONG, connect, execute, expect_granted, lenient_config, new_user,
        query_i64, request, session, wait_until,
    },
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_installs_succeed_at_any_isolation_without_superuser() {
    for level in ["read committed", "serializable"] {
        let user = new_user();
        let database = Database::with(&format!("OWNER {user}"));
        let default = format!("ALTER ROLE {user} SET default_transaction_isolation = '{level}'");
        execute(&database.url(), &default).await;

        let backends = join_all((0..16).map(|_| connect(database.url_as(&user)))).await;
        for (n, backend) in backends.iter().enumerate() {
            expect_granted(backend, &request(&n.to_string(), LONG)).await;
        }
    }
}

#[tokio::test]
async fn scripts_run_in_any_order_and_preserve_data() {
    let url = Database::new().url();
    let error = lenient_config(&url).without_install().connect().await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None));
    assert!(
        error.to_string().contains("not installed") && error.to_string().contains("BACKEND_SQL")
    );

    execute(
        &url,
        &format!("BEGIN; {FENCE_SQL} SELECT leasehold.fence('a', 8); {BACKEND_SQL} COMMIT"),
    )
    .await;
    let backend = lenient_config(&url).without_install().connect().await.unwrap();
    let held = request("a", LONG);
    expect_granted(&backend, &held).await;

    execute(&url, &format!("{BACKEND_SQL} {FENCE_SQL}")).await;
    assert!(backend.inspect(held.key()).await.unwrap().is_locked());
    assert_eq!(query_i64(&session(&url).await, "SELECT newest FROM leasehold.fences").await, 8);
}

#[tokio::test]
async fn denied_error_names_the_missing_grants() {
    let database = Database::new();
    let user = new_user();
    let expect_denied = async || {
        let error = lenient_config(database.url_as(&user)).connect().await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Denied, Effect::None), "{error}");
        error.to_string()
    };

    assert!(expect_denied().await.contains("BACKEND_SQL"));

    execute(&database.url(), BACKEND_SQL).await;
    let message = expect_denied().await;
    execute(
        &database.url(),
        &message[message.find("GRANT").unwrap()..message.find(", code").unwrap()],
    )
    .await;

    expect_granted(&connect(database.url_as(&user)).await, &request("a", LONG)).await;

    let user_session = session(&database.url_as(&user)).await;
    for sql in ["SELECT id FROM leasehold.claims", "SELECT leasehold.revoke('a', 0, 0)"] {
        assert_eq!(
            user_session.batch_execute(sql).await.unwrap_err().code().unwrap().code(),
            "42501"
        );
    }
}

#[tokio::test]
async fn running_backend_does_not_reinstall_dropped_schema() {
    let url = Database::new().url();
    let backend = connect(&url).await;

    execute(&url, "DROP SCHEMA leasehold CASCADE").await;
    for _ in 0..3 {
        let error = backend.try_acquire(&request("a", LONG)).await.unwrap_err();
        assert_eq!(
            (error.kind(), error.effect()),
            (ErrorKind::Unsupported, Effect::None),
            "{error}"
        );
    }
}

#[tokio::test]
async fn connect_lazy_repeats_preflight_until_it_passes() {
    let url = Database::new().url();
    let backend = lenient_config(&url).without_install().connect_lazy().unwrap();
    let request = request("a", LONG);

    let error = backend.try_acquire(&request).await.unwrap_err();
    assert_eq!((error.code(), error.effect()), (Some("PREFLIGHT schema"), Effect::None));

    execute(&url, BACKEND_SQL).await;
    expect_granted(&backend, &request).await;

    let watcher = session(&url).await;
    let connections = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'leasehold'";
    wait_until("one connection is left", || async { query_i64(&watcher, connections).await == 1 })
        .await;

    drop(backend);
    wait_until("the connection closes", || async { query_i64(&watcher, connections).await == 0 })
        .await;
}

#[tokio::test]
#[ignore = "in `./test setups`: it takes a while"]
async fn preflight_reports_and_connect_repairs_any_missing_part() {
    let _exclusive = CPU_HEAVY.lock().await;
    let url = Database::new().url();
    execute(&url, BACKEND_SQL).await;
    let damages = "
        SELECT 'DROP ROUTINE ' || oid::regprocedure || ' CASCADE' FROM pg_proc
        WHERE pronamespace = 'leasehold'::regnamespace
        UNION ALL SELECT 'DROP ' || CASE relkind WHEN 'r' THEN 'TABLE ' WHEN 'i' THEN 'INDEX '
            WHEN 'S' THEN 'SEQUENCE ' ELSE 'TYPE ' END || oid::regclass || ' CASCADE' FROM pg_class
        WHERE relnamespace = 'leasehold'::regnamespace AND relname !~ '_pkey|^meta$'
        UNION ALL VALUES ('ALTER TABLE leasehold.claims DROP CONSTRAINT claims_pkey'),
            ('ALTER TABLE leasehold.meta DROP CONSTRAINT meta_swept_pkey'),
            ('DROP TABLE leasehold.meta CASCADE'),
            ('TRUNCATE leasehold.meta, leasehold.claims') -- as after pg_dump --schema-only";
    let damages = session(&url).await.query(damages, &[]).await.unwrap();
    assert!(damages.len() > 40);

    for damage in damages.iter().map(|row| row.get::<_, &str>(0)) {
        execute(&url, damage).await;
        let affects_fence =
            ["fence", "forgotten", "backups"].iter().any(|part| damage.contains(part));
        let expected = if affects_fence { Severity::Warn } else { Severity::Refuse };
        let found = findings(&lenient_config(&url).without_install()).await;
        assert_eq!(found[0], ("schema", expected), "{damage}");

        let backend = connect(&url).await;
        execute(&url, "UPDATE leasehold.meta SET closed_until = 0").await;
        expect_granted(&backend, &request(damage, LONG)).await;
        assert_eq!(
            findings(&lenient_config(&url)).await,
            [("replicas", Severity::Note)],
            "{damage}"
        );
    }
}

#[tokio::test]
async fn repair_of_dropped_claims_table_starts_quarantine() {
    let url = Database::new().url();
    execute(&url, &format!("{BACKEND_SQL} DROP TABLE leasehold.claims CASCADE; {BACKEND_SQL}"))
        .await;

    let health = connect(&url).await.health().await.unwrap();
    assert!(!health.quarantine.is_zero());
    assert_eq!(health.last_failover.unwrap().cause, FailoverCause::Repair);
    assert_eq!(findings(&lenient_config(&url)).await[0], ("lock", Severity::Warn));
}

#[tokio::test]
async fn preflight_predicts_whether_repair_starts_quarantine() {
    let url = Database::new().url();
    for (damage, waits) in [
        ("", true),
        ("DROP FUNCTION leasehold.status", true),
        ("TRUNCATE leasehold.meta", false),
        ("UPDATE leasehold.meta SET failover_wait = '0'", false),
    ] {
        let reinstall = format!("DROP SCHEMA IF EXISTS leasehold CASCADE; {BACKEND_SQL}");
        execute(&url, &format!("{reinstall} DROP TABLE leasehold.claims CASCADE; {damage}")).await;

        let found = lenient_config(&url).preflight().await.unwrap();
        let found = found.iter().find(|finding| finding.check == "schema").unwrap();
        assert_eq!(found.severity, if waits { Severity::Warn } else { Severity::Note }, "{damage}");
        assert_eq!(found.reason.contains("new locks wait"), waits, "{found}");

        assert_eq!(connect(&url).await.health().await.unwrap().quarantine.is_zero(), !waits);
    }
}

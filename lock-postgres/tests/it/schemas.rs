//! Locks and the fence in a schema of one's choice.

use leasehold::{ErrorKind, Locker};
use leasehold_postgres::{BACKEND_SQL, FENCE_SQL, STALE_FENCE, Severity, backend_sql, fence_sql};

use crate::{
    preflight::findings,
    support::{
        Database, LONG, connect, granted, new_user, number, patient, request, run, session,
        until_waiters,
    },
};

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[tokio::test]
async fn each_schema_has_its_own_locks_and_fence_whatever_its_name_is() {
    let url = Database::new().url();
    let default = Locker::new(connect(&url).await).acquire("a").await.unwrap();
    assert_eq!(default.fence_name(), "a");
    let sql = session(&url).await;
    // `c` is also a variable of the functions.
    for name in
        ["public", "Leasehold", "c", r#"ö'b "x".y; -- %s %"#, r"$$ \ $install$ \x27 $script$"]
    {
        let config = patient(&url).lock_schema(name).listen(&url);
        let (backend, schema) = (config.clone().connect().await.unwrap(), quoted(name));
        let locker = Locker::new(backend.clone());
        let first = locker.lock("a").fail_fast().await.unwrap();
        assert_eq!(first.fence_name(), format!("{schema}.a"));

        let next = tokio::spawn(locker.lock("a").wait(LONG));
        until_waiters(&backend, first.key(), 1).await;
        let late = first.token();
        first.finish().await.unwrap();
        let next = next.await.unwrap().unwrap();
        let fence = |token| format!("SELECT {schema}.fence('a', {token})");
        sql.batch_execute(&fence(next.token())).await.unwrap();
        let refused = sql.batch_execute(&fence(late)).await.unwrap_err();
        assert_eq!(refused.code().unwrap().code(), STALE_FENCE);
        sql.batch_execute(&format!("SELECT {schema}.forget_fences('1 day')")).await.unwrap();

        assert_eq!(locker.revoke("a").await.unwrap().leases, 1);
        assert_eq!(findings(&config).await, [("replicas", Severity::Note)], "{name}");
    }
    assert_eq!(number(&sql, "SELECT count(*) FROM leasehold.fences").await, 0);
    default.finish().await.unwrap();
}

#[tokio::test]
async fn a_user_installs_into_its_only_schema_and_its_own_tables_and_functions_stay() {
    let (database, user) = (Database::new(), new_user());
    run(&database.url(), &format!("CREATE SCHEMA shop AUTHORIZATION {user}")).await;
    let url = database.url_as(&user);
    let own = "
        CREATE TABLE shop.meta AS SELECT 1 AS version; CREATE TABLE shop.claims (id int PRIMARY KEY);
        CREATE TABLE shop.clients (); CREATE TABLE shop.fences (); CREATE TABLE shop.head ();
        CREATE INDEX claims_by_key ON shop.claims (id);
        CREATE FUNCTION shop.clock() RETURNS bigint LANGUAGE sql AS 'SELECT 7';
        CREATE FUNCTION shop.release() RETURNS bigint LANGUAGE sql AS 'SELECT 7';
        CREATE FUNCTION shop.fence() RETURNS bigint LANGUAGE sql AS 'SELECT 7 -- version 9'";
    run(&url, own).await;
    let error = patient(&url).connect().await.unwrap_err();
    assert!(error.kind() == ErrorKind::Denied && error.to_string().contains("lock_schema"));

    let config = patient(&url).lock_schema("shop");
    granted(&config.clone().connect().await.unwrap(), &request("a", LONG)).await;
    assert_eq!(findings(&config).await, [("replicas", Severity::Note)]);
    let sql = session(&url).await;
    let unchanged = "SELECT shop.clock() + shop.release() + shop.fence() + version FROM shop.meta";
    assert_eq!(number(&sql, unchanged).await, 22);
    let without_prefix = "SELECT count(*) FROM (
        SELECT relname FROM pg_class WHERE relnamespace = 'shop'::regnamespace UNION ALL
        SELECT proname FROM pg_proc WHERE pronamespace = 'shop'::regnamespace) AS parts
        WHERE relname !~ '^leasehold_'";
    assert_eq!(number(&sql, without_prefix).await, 10 + 2);
    let for_all = "SELECT count(*) FROM pg_proc WHERE pronamespace = 'shop'::regnamespace
        AND prosecdef AND has_function_privilege('public', oid, 'EXECUTE')";
    assert_eq!(number(&sql, for_all).await, 0);
}

#[tokio::test]
async fn the_command_in_a_remedy_names_the_configured_schema() {
    let url = Database::new().url();
    let name = "Ann's $hop";
    run(&url, &backend_sql(name).unwrap()).await;
    run(&url, &format!("ALTER TABLE {}.leasehold_claims DROP holder", quoted(name))).await;

    let finding = patient(&url).lock_schema(name).preflight().await.unwrap().remove(0);
    let command = r"`LEASEHOLD_POSTGRES_LOCK_SCHEMA='Ann'\''s $hop' leasehold schema`";
    assert!(finding.remedy.contains(command), "{finding}");
}

#[tokio::test]
async fn the_scripts_for_a_schema_install_and_repair_it_and_the_grants_that_are_told_suffice() {
    assert_eq!(backend_sql("leasehold").unwrap(), BACKEND_SQL);
    assert_eq!(fence_sql("leasehold").unwrap(), FENCE_SQL);
    let (database, user, name) = (Database::new(), new_user(), "Ann's $hop");
    let (url, schema) = (database.url(), quoted(name));
    run(&url, &format!("{} SELECT {schema}.fence('a', 7)", fence_sql(name).unwrap())).await;
    run(&url, &backend_sql(name).unwrap()).await;

    let config = patient(database.url_as(&user)).lock_schema(name);
    let told = config.preflight().await.unwrap().remove(0);
    assert_eq!((told.check, told.severity), ("permissions", Severity::Refuse));
    run(&url, &told.remedy).await;
    let backend = config.connect().await.unwrap();
    granted(&backend, &request("a", LONG)).await;
    run(&database.url_as(&user), &format!("SELECT {schema}.fence('a', 8)")).await;

    let damage = format!("DROP TABLE {schema}.leasehold_claims CASCADE");
    run(&url, &format!("{damage}; {}", backend_sql(name).unwrap())).await;
    assert!(!backend.health().await.unwrap().quarantine.is_zero());
    let default = "SELECT count(*) FROM pg_namespace WHERE nspname = 'leasehold'";
    assert_eq!(number(&session(&url).await, default).await, 0);
}

#[tokio::test]
async fn a_schema_in_the_url_moves_no_lock_and_the_preflight_says_so() {
    let url = Database::new().url();
    let held = Locker::new(connect(&url).await).acquire("a").await.unwrap();
    for option in ["schema=shop", "currentSchema=shop", "options[search_path]=shop"] {
        let config = patient(format!("{url}?{option}"));
        let found = config.preflight().await.unwrap();
        let says_so = |reason: &str| reason.contains("in the url has no effect on locks");
        assert!(found.iter().any(|it| it.severity == Severity::Note && says_so(&it.reason)));
        let locker = Locker::new(config.connect().await.unwrap());
        assert!(locker.is_locked(held.key()).await.unwrap(), "{option}");
    }
}

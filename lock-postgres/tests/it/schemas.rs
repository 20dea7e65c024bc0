//! Tests locks and the fence in a custom `lock_schema`.

use leasehold::{ErrorKind, Locker};
use leasehold_postgres::{BACKEND_SQL, FENCE_SQL, STALE_FENCE, Severity, backend_sql, fence_sql};

use crate::{
    preflight::findings,
    support::{
        Database, LONG, connect, execute, expect_granted, lenient_config, new_user, query_i64,
        request, session, wait_for_waiters,
    },
};

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[tokio::test]
async fn lock_schema_of_any_name_has_its_own_locks_and_fence() {
    let url = Database::new().url();
    let default = Locker::new(connect(&url).await).acquire("a").await.unwrap();
    assert_eq!(default.fence_name(), "a");
    let sql = session(&url).await;

    // `c` is also the name of a variable in the SQL functions.
    for name in
        ["public", "Leasehold", "c", r#"ö'b "x".y; -- %s %"#, r"$$ \ $install$ \x27 $script$"]
    {
        let config = lenient_config(&url).lock_schema(name).listen(&url);
        let backend = config.clone().connect().await.unwrap();
        let schema = quoted(name);
        let locker = Locker::new(backend.clone());
        let first = locker.lock("a").fail_fast().await.unwrap();
        assert_eq!(first.fence_name(), format!("{schema}.a"));

        let next = tokio::spawn(locker.lock("a").wait(LONG));
        wait_for_waiters(&backend, first.key(), 1).await;
        let stale_token = first.token();
        first.finish().await.unwrap();
        let next = next.await.unwrap().unwrap();

        let fence = |token| format!("SELECT {schema}.fence('a', {token})");
        sql.batch_execute(&fence(next.token())).await.unwrap();
        let refused = sql.batch_execute(&fence(stale_token)).await.unwrap_err();
        assert_eq!(refused.code().unwrap().code(), STALE_FENCE);
        sql.batch_execute(&format!("SELECT {schema}.forget_fences('1 day')")).await.unwrap();

        assert_eq!(locker.revoke("a").await.unwrap().leases, 1);
        assert_eq!(findings(&config).await, [("replicas", Severity::Note)], "{name}");
    }

    assert_eq!(query_i64(&sql, "SELECT count(*) FROM leasehold.fences").await, 0);
    default.finish().await.unwrap();
}

#[tokio::test]
async fn install_into_users_schema_preserves_its_objects() {
    let database = Database::new();
    let user = new_user();
    execute(&database.url(), &format!("CREATE SCHEMA shop AUTHORIZATION {user}")).await;
    let url = database.url_as(&user);
    let user_objects = "
        CREATE TABLE shop.meta AS SELECT 1 AS version; CREATE TABLE shop.claims (id int PRIMARY KEY);
        CREATE TABLE shop.clients (); CREATE TABLE shop.fences (); CREATE TABLE shop.head ();
        CREATE INDEX claims_by_key ON shop.claims (id);
        CREATE FUNCTION shop.clock() RETURNS bigint LANGUAGE sql AS 'SELECT 7';
        CREATE FUNCTION shop.release() RETURNS bigint LANGUAGE sql AS 'SELECT 7';
        CREATE FUNCTION shop.fence() RETURNS bigint LANGUAGE sql AS 'SELECT 7 -- version 9'";
    execute(&url, user_objects).await;

    let error = lenient_config(&url).connect().await.unwrap_err();
    assert!(error.kind() == ErrorKind::Denied && error.to_string().contains("lock_schema"));

    let config = lenient_config(&url).lock_schema("shop");
    expect_granted(&config.clone().connect().await.unwrap(), &request("a", LONG)).await;
    assert_eq!(findings(&config).await, [("replicas", Severity::Note)]);

    let sql = session(&url).await;
    let unchanged = "SELECT shop.clock() + shop.release() + shop.fence() + version FROM shop.meta";
    assert_eq!(query_i64(&sql, unchanged).await, 22);

    let without_prefix = "SELECT count(*) FROM (
        SELECT relname FROM pg_class WHERE relnamespace = 'shop'::regnamespace UNION ALL
        SELECT proname FROM pg_proc WHERE pronamespace = 'shop'::regnamespace) AS parts
        WHERE relname !~ '^leasehold_'";
    // These are the user's ten objects, `fence` and `forget_fences`.
    assert_eq!(query_i64(&sql, without_prefix).await, 10 + 2);

    let public_functions = "SELECT count(*) FROM pg_proc WHERE pronamespace = 'shop'::regnamespace
        AND prosecdef AND has_function_privilege('public', oid, 'EXECUTE')";
    assert_eq!(query_i64(&sql, public_functions).await, 0);
}

#[tokio::test]
async fn the_command_in_a_remedy_names_the_configured_schema() {
    let url = Database::new().url();
    let name = "Ann's $hop";
    execute(&url, &backend_sql(name).unwrap()).await;
    execute(&url, &format!("ALTER TABLE {}.leasehold_claims DROP holder", quoted(name))).await;

    let finding = lenient_config(&url).lock_schema(name).preflight().await.unwrap().remove(0);
    let command = r"`LEASEHOLD_POSTGRES_LOCK_SCHEMA='Ann'\''s $hop' leasehold schema`";
    assert!(finding.remedy.contains(command), "{finding}");
}

#[tokio::test]
async fn scripts_and_suggested_grants_work_for_custom_schema() {
    assert_eq!(backend_sql("leasehold").unwrap(), BACKEND_SQL);
    assert_eq!(fence_sql("leasehold").unwrap(), FENCE_SQL);

    let database = Database::new();
    let user = new_user();
    let name = "Ann's $hop";
    let url = database.url();
    let schema = quoted(name);
    execute(&url, &format!("{} SELECT {schema}.fence('a', 7)", fence_sql(name).unwrap())).await;
    execute(&url, &backend_sql(name).unwrap()).await;

    let config = lenient_config(database.url_as(&user)).lock_schema(name);
    let finding = config.preflight().await.unwrap().remove(0);
    assert_eq!((finding.check, finding.severity), ("permissions", Severity::Refuse));

    execute(&url, &finding.remedy).await;
    let backend = config.connect().await.unwrap();
    expect_granted(&backend, &request("a", LONG)).await;
    execute(&database.url_as(&user), &format!("SELECT {schema}.fence('a', 8)")).await;

    let damage = format!("DROP TABLE {schema}.leasehold_claims CASCADE");
    execute(&url, &format!("{damage}; {}", backend_sql(name).unwrap())).await;
    assert!(!backend.health().await.unwrap().quarantine.is_zero());
    let default = "SELECT count(*) FROM pg_namespace WHERE nspname = 'leasehold'";
    assert_eq!(query_i64(&session(&url).await, default).await, 0);
}

#[tokio::test]
async fn schema_in_url_is_refused_until_lock_schema_is_set() {
    let url = Database::new().url();
    let held = Locker::new(connect(&url).await).acquire("a").await.unwrap();

    for option in [
        "schema=north",
        "currentSchema=north,public",
        "search_path=north",
        "options[search_path]=north,+public",
        "options=-csearch_path%3Dnorth",
        "options=--Search-Path%3D%22$user%22,north",
        "schema=public&options=-c%20search_path%3Dpublic%20-c%20search_path%3Dnorth",
    ] {
        let config = lenient_config(format!("{url}?{option}"));
        let error = config.clone().connect().await.unwrap_err();
        assert_eq!((error.kind(), error.argument()), (ErrorKind::Invalid, Some("lock_schema")));
        assert!(error.to_string().contains("does not apply to locks"), "{option}: {error}");

        let shared = Locker::new(config.clone().lock_schema("leasehold").connect().await.unwrap());
        assert!(shared.is_locked(held.key()).await.unwrap(), "{option}");

        let own = config.variables(|name| (name == "LOCK_SCHEMA").then(|| "north".into())).unwrap();
        assert!(!Locker::new(own.connect().await.unwrap()).is_locked(held.key()).await.unwrap());
    }
}

#[test]
fn schema_in_pgoptions_is_refused_unless_the_url_has_options() {
    let validate = |query: &str| {
        lenient_config(format!("postgres://app@localhost/shop{query}"))
            .libpq_variables(|name| (name == "PGOPTIONS").then(|| "-c search_path=north".into()))
            .validate()
    };

    assert_eq!(validate("").unwrap_err().argument(), Some("lock_schema"));
    validate("?options=-cjit%3Doff").unwrap();
}

#[tokio::test]
async fn default_search_path_in_url_needs_no_lock_schema() {
    let url = Database::new().url();
    let held = Locker::new(connect(&url).await).acquire("a").await.unwrap();

    for option in [
        "schema=public",
        "currentSchema=public,extensions",
        "options[search_path]=%22$user%22,+public",
        "options=-c%20search_path%3Dpublic%20-c%20jit%3Doff",
    ] {
        let locker = Locker::new(connect(format!("{url}?{option}")).await);
        assert!(locker.is_locked(held.key()).await.unwrap(), "{option}");
    }
}

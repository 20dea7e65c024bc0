//! Tests `pg_dump` as a user who can read only the application's tables, and who gains access.

use leasehold::{Locker, Loss};
use leasehold_postgres::{BACKEND_SQL, FENCE_SQL, backend_sql};
use leasehold_test_servers::PostgresServer;

use crate::{
    support::{
        Database, LONG, connect, execute, expect_granted, expect_in_time, lenient_config, new_user,
        query_i64, request, session,
    },
    upgrade::SCHEMA_3,
};

/// A database with one order, and a user who has backed it up before Leasehold is installed.
struct Shop {
    database: Database,
    backup_user: String,
}

impl Shop {
    async fn new() -> Self {
        let shop = Self { database: Database::new(), backup_user: new_user() };
        let setup = format!(
            "ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO {};
             CREATE TABLE orders AS SELECT 7 AS id",
            shop.backup_user
        );
        execute(&shop.database.url(), &setup).await;

        shop.dump(&[]);
        shop
    }

    /// Installs the schema with a first connection, and leaves a lease in it.
    async fn take_lock(&self) {
        expect_granted(&connect(self.database.url()).await, &request("held", LONG * 10)).await;
    }

    /// Runs `pg_dump` as the backup user, and panics with its error if it fails.
    fn dump(&self, flags: &[&str]) {
        let url = self.database.url_as(&self.backup_user);
        let arguments = ["--format=custom", "--file", &self.database.name, "--dbname", &url];
        PostgresServer::shared().run("pg_dump", &[&arguments, flags].concat());
    }

    /// Restores the last dump into a new database, and returns its URL.
    fn restore(&self) -> String {
        let url = Database::new().url();
        PostgresServer::shared().run("pg_restore", &["--dbname", &url, &self.database.name]);
        url
    }
}

async fn count(url: &str, rows: &str) -> i64 {
    query_i64(&session(url).await, &format!("SELECT count(*) FROM {rows}")).await
}

/// Asserts that each statement fails for lack of a privilege.
async fn assert_denied(url: &str, statements: &[&str]) {
    let session = session(url).await;
    for sql in statements {
        let error = session.batch_execute(sql).await.expect_err(sql);
        assert_eq!(error.code().unwrap().code(), "42501", "{url}: {sql}");
    }
}

fn released_fence() -> &'static str {
    SCHEMA_3.split_inclusive("END $install$;").next().unwrap()
}

const READS: [&str; 2] = ["TABLE leasehold.claims", "TABLE leasehold.fences"];

const WRITES: [&str; 9] = [
    "CALL leasehold.run('', '{\"ops\": []}')",
    "SELECT leasehold.apply('[]')",
    "SELECT leasehold.revoke('held', 0, 0)",
    "SELECT leasehold.begin_quarantine('')",
    "SELECT leasehold.fence('held', 7)",
    "SELECT setval('leasehold.forgotten', 7)",
    "DELETE FROM leasehold.claims",
    "SELECT FROM leasehold.claims FOR UPDATE",
    "UPDATE leasehold.meta SET failover_wait = '0'",
];

#[tokio::test]
async fn pg_dump_includes_leases_but_its_user_can_change_none() {
    for earlier in ["", released_fence(), SCHEMA_3] {
        let shop = Shop::new().await;
        execute(&shop.database.url(), earlier).await;

        shop.take_lock().await;
        shop.dump(&[]);

        let copy = shop.restore();
        assert_eq!(count(&copy, "orders").await, 1);
        assert_eq!(count(&copy, "leasehold.claims").await, 1);
        assert_denied(&shop.database.url_as(&shop.backup_user), &WRITES).await;
    }
}

#[tokio::test]
async fn pg_dump_works_with_only_the_fence_and_with_several_schemas() {
    let shop = Shop::new().await;

    for script in [FENCE_SQL.into(), backend_sql("public").unwrap(), backend_sql("a $b").unwrap()] {
        execute(&shop.database.url(), &script).await;
        shop.dump(&[]);
    }
}

#[tokio::test]
async fn owner_of_an_empty_database_can_dump_it_after_a_migration() {
    let [owner, other] = [new_user(), new_user()];
    let shop = Shop { database: Database::with(&format!("OWNER {owner}")), backup_user: owner };

    execute(&shop.database.url(), BACKEND_SQL).await;
    shop.dump(&[]);
    assert_denied(&shop.database.url_as(&other), &READS).await;
}

#[tokio::test]
async fn user_who_cannot_read_every_row_gains_no_access() {
    let database = Database::new();
    let users = [(); 4].map(|()| new_user());
    let [reader, lacks_table, lacks_schema, lacks_rows] = &users;
    let all = users.join(", ");
    let setup = format!(
        "CREATE SCHEMA shop; CREATE TABLE shop.orders (); CREATE TABLE shop.salaries ();
        GRANT USAGE ON SCHEMA shop TO {all}; GRANT SELECT ON ALL TABLES IN SCHEMA shop TO {all};
        ALTER TABLE shop.orders ENABLE ROW LEVEL SECURITY;
        ALTER ROLE {reader} BYPASSRLS; ALTER ROLE {lacks_table} BYPASSRLS;
        ALTER ROLE {lacks_schema} BYPASSRLS;
        REVOKE SELECT ON shop.salaries FROM {lacks_table};
        REVOKE USAGE ON SCHEMA shop FROM {lacks_schema}"
    );
    execute(&database.url(), &setup).await;

    connect(database.url()).await;
    execute(&database.url_as(reader), &READS.join(";")).await;
    for user in [lacks_table, lacks_schema, lacks_rows] {
        assert_denied(&database.url_as(user), &READS).await;
    }
}

#[tokio::test]
async fn member_of_a_reading_group_can_dump_and_still_be_dropped() {
    let member = new_user();
    let shop = Shop::new().await;
    execute(&shop.database.url(), &format!("GRANT {} TO {member}", shop.backup_user)).await;
    let shop = Shop { backup_user: member, ..shop };

    shop.take_lock().await;
    shop.dump(&[]);
    execute(&shop.database.url(), &format!("DROP ROLE {}", shop.backup_user)).await;
}

#[tokio::test]
async fn user_with_default_privileges_to_write_can_dump_but_change_no_lease() {
    for (earlier, privileges) in [
        ("", "EXECUTE ON ROUTINES"),
        ("", "UPDATE ON SEQUENCES"),
        ("", "ALL ON TABLES"),
        (released_fence(), "ALL ON TABLES"),
    ] {
        let shop = Shop::new().await;
        execute(&shop.database.url(), earlier).await;
        let member = new_user();
        let reader = &shop.backup_user;
        let setup = format!(
            "GRANT {reader} TO {member}; ALTER DEFAULT PRIVILEGES GRANT {privileges} TO {member}"
        );
        execute(&shop.database.url(), &setup).await;

        shop.take_lock().await;
        assert_denied(&shop.database.url_as(&member), &WRITES).await;
        Shop { backup_user: member, ..shop }.dump(&[]);
    }
}

#[tokio::test]
async fn default_privileges_apply_to_a_user_of_the_schema() {
    let (database, user) = (Database::new(), new_user());
    let setup = format!(
        "ALTER DEFAULT PRIVILEGES GRANT USAGE ON SCHEMAS TO {user};
        ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON ROUTINES TO {user}; {BACKEND_SQL}"
    );
    execute(&database.url(), &setup).await;

    expect_granted(&connect(database.url_as(&user)).await, &request("held", LONG)).await;
}

#[tokio::test]
async fn no_grant_activates_privileges_on_an_older_schema() {
    let shop = Shop::new().await;
    let reader = &shop.backup_user;
    let setup = format!("ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO {reader}; {SCHEMA_3}");
    execute(&shop.database.url(), &setup).await;

    shop.take_lock().await;
    assert_denied(&shop.database.url_as(reader), &WRITES).await;
    let warning = format!("{reader} can no longer dump this database");
    assert!(PostgresServer::shared().log().contains(&warning));
}

#[tokio::test]
async fn fence_of_another_owner_activates_no_default_privileges() {
    let [owner, writer] = [new_user(), new_user()];
    let database = Database::with(&format!("OWNER {owner}"));
    let setup = format!(
        "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO {writer};
        ALTER DEFAULT PRIVILEGES GRANT ALL ON ROUTINES TO {writer};
        CREATE TABLE orders (); SET ROLE {owner}; {FENCE_SQL}; RESET ROLE; {BACKEND_SQL}"
    );
    execute(&database.url(), &setup).await;

    let url = database.url_as(&writer);
    assert_eq!(count(&url, "leasehold.claims").await, 0);
    assert_denied(&url, &["SELECT leasehold.apply('[]')", "DELETE FROM leasehold.claims"]).await;
    assert!(PostgresServer::shared().log().contains("leasehold.fence has another owner"));

    execute(&database.url(), &format!("DROP TABLE leasehold.clients; {BACKEND_SQL}")).await;
    assert_denied(&url, &["DELETE FROM leasehold.clients"]).await;
}

#[tokio::test]
async fn future_writer_of_an_empty_database_can_dump_it_but_a_tenant_gains_no_access() {
    let shop = Shop { database: Database::new(), backup_user: new_user() };
    let (writer, tenant) = (&shop.backup_user, new_user());
    let setup = format!(
        "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO {writer}; CREATE SCHEMA north;
        ALTER DEFAULT PRIVILEGES IN SCHEMA north GRANT ALL ON TABLES TO {tenant};
        GRANT USAGE ON SCHEMA north TO {writer}"
    );
    execute(&shop.database.url(), &setup).await;

    shop.take_lock().await;
    shop.dump(&[]);
    assert_denied(&shop.database.url_as(writer), &WRITES).await;
    assert_denied(&shop.database.url_as(&tenant), &READS).await;
}

#[tokio::test]
async fn forged_notification_ends_no_lease() {
    let shop = Shop::new().await;
    let url = shop.database.url();
    let holder = Locker::new(lenient_config(&url).listen(&url).connect().await.unwrap());
    let kept = holder.lock("kept").ttl(LONG * 10).await.unwrap();
    let revoked = holder.lock("revoked").ttl(LONG * 10).await.unwrap();

    let forge = "SELECT pg_notify(client, concat_ws(' ', client, 'revoked',
        replace(id::text, '-', ''), named)) FROM leasehold.claims, unnest(ARRAY[key, 'x']) AS named
        WHERE key = 'kept'";
    execute(&shop.database.url_as(&shop.backup_user), forge).await;

    // Notifications arrive in order.
    Locker::new(connect(&url).await).revoke("revoked").await.unwrap();
    assert_eq!(expect_in_time("the holder is notified", revoked.lost()).await, Loss::Revoked);
    kept.finish().await.unwrap();
}

#[tokio::test]
async fn own_default_privileges_give_no_access() {
    let (database, user) = (Database::new(), new_user());
    let read_only = format!(
        "ALTER DEFAULT PRIVILEGES REVOKE ALL ON TABLES FROM {user};
        ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {user}"
    );
    execute(&database.url_as(&user), &read_only).await;

    connect(database.url()).await;
    assert_denied(&database.url_as(&user), &READS).await;
}

#[tokio::test]
async fn reader_of_public_tables_can_dump_and_still_be_dropped() {
    let shop = Shop::new().await;
    execute(&shop.database.url(), "GRANT SELECT ON orders TO PUBLIC").await;
    let shop = Shop { backup_user: new_user(), ..shop };

    shop.take_lock().await;
    shop.dump(&[]);
    execute(&shop.database.url(), &format!("DROP ROLE {}", shop.backup_user)).await;
}

#[tokio::test]
async fn script_ignores_and_restores_the_search_path() {
    let session = session(&Database::new().url()).await;
    let script = format!(
        "CREATE FUNCTION public.format(text, text) RETURNS text RETURN 'SELECT 1 / 0';
        CREATE FUNCTION public.format(text, text, name) RETURNS text RETURN 'SELECT 1 / 0';
        CREATE DOMAIN public.text AS pg_catalog.text CHECK (false);
        CREATE DOMAIN public.oid AS pg_catalog.oid CHECK (false);
        BEGIN; SET LOCAL search_path = public, pg_catalog; {BACKEND_SQL}"
    );
    session.batch_execute(&script).await.unwrap();

    let is_restored = "SELECT (current_setting('search_path') = 'public, pg_catalog')::int::bigint";
    assert_eq!(query_i64(&session, is_restored).await, 1);
}

#[tokio::test]
async fn no_grant_exposes_an_applications_function() {
    let shop = Shop::new().await;
    let setup = "CREATE SCHEMA app; CREATE FUNCTION app.secret() RETURNS int RETURN 7";
    execute(&shop.database.url(), &format!("{setup}; {}", backend_sql("app").unwrap())).await;

    assert_denied(&shop.database.url_as(&shop.backup_user), &["SELECT app.secret()"]).await;
}

#[tokio::test]
async fn pg_dump_omits_leases_with_exclude_schema() {
    let shop = Shop::new().await;

    shop.take_lock().await;
    shop.dump(&["--exclude-schema=leasehold"]);

    let copy = shop.restore();
    assert_eq!(count(&copy, "orders").await, 1);
    assert_eq!(count(&copy, "pg_namespace WHERE nspname = 'leasehold'").await, 0);
}

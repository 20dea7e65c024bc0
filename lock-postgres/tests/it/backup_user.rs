//! Tests `pg_dump` as a user who can read only the application's tables.

use leasehold_postgres::FENCE_SQL;
use leasehold_test_servers::PostgresServer;

use crate::support::{
    Database, LONG, connect, execute, expect_granted, new_user, query_i64, request, session,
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

#[tokio::test]
#[should_panic(expected = "permission denied for schema leasehold")]
async fn pg_dump_fails_after_the_first_connection() {
    let shop = Shop::new().await;

    shop.take_lock().await;
    shop.dump(&[]);
}

#[tokio::test]
#[should_panic(expected = "permission denied for schema leasehold")]
async fn pg_dump_fails_with_only_the_fence() {
    let shop = Shop::new().await;

    execute(&shop.database.url(), FENCE_SQL).await;
    shop.dump(&[]);
}

#[tokio::test]
async fn pg_dump_includes_leases_with_pg_read_all_data() {
    let shop = Shop::new().await;
    execute(&shop.database.url(), &format!("GRANT pg_read_all_data TO {}", shop.backup_user)).await;

    shop.take_lock().await;
    shop.dump(&[]);

    let copy = shop.restore();
    assert_eq!(count(&copy, "orders").await, 1);
    assert_eq!(count(&copy, "leasehold.claims").await, 1);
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

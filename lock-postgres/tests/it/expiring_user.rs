//! Tests who owns the schema if a user with `VALID UNTIL` installs it.

use leasehold::{ErrorKind, LockBackend as _};
use leasehold_postgres::Severity;

use crate::{
    preflight::findings,
    support::{
        Database, LONG, connect, execute, expect_granted, lenient_config, new_user, request,
    },
    upgrade::SCHEMA_3,
};

const EXPIRES: &str = "VALID UNTIL '2999-01-01'";

/// Returns a database, its owner, and two members of that role with these options.
async fn database_of_group(options: &str) -> (Database, String, [String; 2]) {
    let group = new_user();
    let database = Database::with(&format!("OWNER {group}"));
    let users = [new_user(), new_user()];
    for user in &users {
        let setup = format!("GRANT {group} TO {user}; ALTER ROLE {user} LOGIN {options}");
        execute(&database.url(), &setup).await;
    }
    (database, group, users)
}

#[tokio::test]
async fn dropping_the_expiring_installer_deletes_no_lease() {
    for schema in ["leasehold", "existing", "public"] {
        let (database, group, [first, second]) = database_of_group(EXPIRES).await;
        // As from PostgreSQL 15 on.
        let setup = format!(
            "CREATE SCHEMA existing AUTHORIZATION {group};
            ALTER SCHEMA public OWNER TO pg_database_owner"
        );
        execute(&database.url(), &setup).await;
        let config = |user| lenient_config(database.url_as(user)).lock_schema(schema);

        let held = request("a", LONG);
        expect_granted(&config(&first).connect().await.unwrap(), &held).await;
        execute(&database.url(), &format!("DROP OWNED BY {first}; DROP ROLE {first}")).await;

        let backend = config(&second).without_install().connect().await.unwrap();
        assert!(backend.inspect(held.key()).await.unwrap().is_locked(), "{schema}");
        assert_eq!(findings(&config(&second)).await, [("replicas", Severity::Note)], "{schema}");
    }
}

#[tokio::test]
async fn permanent_users_of_one_group_do_not_share_their_locks() {
    let (database, _, [first, second]) = database_of_group("VALID UNTIL 'infinity'").await;

    connect(database.url_as(&first)).await;
    let error = lenient_config(database.url_as(&second)).connect().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
}

#[tokio::test]
async fn preflight_warns_of_an_expiring_owner_and_its_remedy_keeps_leases() {
    let (database, group, [first, second]) = database_of_group(EXPIRES).await;
    execute(&database.url_as(&first), SCHEMA_3).await;
    let held = request("a", LONG);
    expect_granted(&connect(database.url_as(&first)).await, &held).await;

    let found = lenient_config(database.url_as(&first)).preflight().await.unwrap().remove(0);
    assert_eq!((found.check, found.severity), ("permissions", Severity::Warn));

    let remedy = found.remedy[found.remedy.find("REASSIGN").unwrap()..].replace("role", &group);
    execute(&database.url(), &format!("{remedy}; DROP OWNED BY {first}; DROP ROLE {first}")).await;
    assert!(connect(database.url_as(&second)).await.inspect(held.key()).await.unwrap().is_locked());
}

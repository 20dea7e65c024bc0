//! The SQL that is installed in the database.

/// The version of the schema that this client was written for.
pub(crate) const VERSION: i32 = 1;

/// The SQLSTATE with which `leasehold.fence` refuses a token: a newer holder has come. The error's
/// detail is that holder's token.
pub const STALE_FENCE: &str = "LH001";

/// The script that installs `leasehold.fence` alone, for the tokens of any backend.
///
/// It is one statement, so it fits into a migration. It does nothing if the function exists.
pub const FENCE_SQL: &str = include_str!("../sql/fence.sql");

/// The script that installs the backend and the fence in the schema `leasehold`.
///
/// [`PostgresConfig::connect`](crate::PostgresConfig::connect) runs it if the schema is missing.
/// Put it into a migration if the application may not create schemas. It begins and commits no
/// transaction, and does nothing if the backend is installed.
pub const BACKEND_SQL: &str = concat!(
    include_str!("../sql/fence.sql"),
    "\nDO $install$ BEGIN\n",
    "PERFORM pg_catalog.pg_advisory_xact_lock(1279806540, 0);\n",
    "IF EXISTS (SELECT FROM pg_catalog.pg_tables\n",
    "    WHERE schemaname = 'leasehold' AND tablename = 'meta') THEN RETURN; END IF;\n\n",
    include_str!("../sql/backend/1_tables.sql"),
    include_str!("../sql/backend/2_queue.sql"),
    include_str!("../sql/backend/3_leases.sql"),
    include_str!("../sql/backend/4_run.sql"),
    "END $install$;\n",
);

/// [`BACKEND_SQL`] for any number of processes at once. One that waited for another must see what
/// that has installed, whatever the default isolation level is.
pub(crate) fn installation() -> String {
    format!("BEGIN ISOLATION LEVEL READ COMMITTED;\n{BACKEND_SQL}COMMIT;")
}

//! The SQL that is installed in the database.

mod name;

use std::time::Duration;

use leasehold::Result;
pub(crate) use name::{DEFAULT, LockSchema};

/// The version of the schema that this client installs. It also works on the earlier ones.
pub(crate) const VERSION: i32 = 3;

/// The version of the fence that it installs.
pub(crate) const FENCE_VERSION: i32 = 2;

/// The relations and routines of the backend in every version so far.
#[rustfmt::skip]
pub(crate) const PARTS: [&str; 32] = [
    "meta", "claims", "claims_pkey", "claims_by_key", "op", "result", "head", "clock", "timeline",
    "wake", "patience", "memory", "fits", "granted", "advance", "claim", "acquire", "wake_first",
    "release", "extend", "downgrade", "resume", "revoke", "show", "inspect", "summary", "list",
    "sweep", "begin_quarantine", "apply", "run", "status",
];

/// Those that version 2 has added.
#[rustfmt::skip]
pub(crate) const PARTS_SINCE_2: [&str; 11] = [
    "meta_swept_pkey", "claims_by_end", "claims_by_client", "clients", "clients_by_end", "settings",
    "has_ticket", "locate", "open_claims", "live_claims",  "primary_for",
];

/// Those that version 3 has added.
pub(crate) const PARTS_SINCE_3: [&str; 5] =
    ["flushes", "flush", "wait_for_key", "lock_rows", "merge_settings"];

/// Those of the fence.
pub(crate) const FENCE_PARTS: [&str; 5] =
    ["fences", "fences_pkey", "forgotten", "fence", "forget_fences"];

/// The SQLSTATE with which `leasehold.fence` refuses a token: a newer holder has come. The error's
/// detail is that holder's token.
pub const STALE_FENCE: &str = "LH001";

/// The script that installs, upgrades or repairs `leasehold.fence` alone, for the tokens of any
/// backend.
///
/// It is one statement, so it fits into a migration. It keeps the stored fences and the grants. For
/// a user who does not own an installed fence, it only warns.
pub const FENCE_SQL: &str = include_str!("../../sql/fence.sql");

/// The script that installs, upgrades or repairs the backend and the fence in the schema
/// `leasehold`.
///
/// [`PostgresConfig::connect`](crate::PostgresConfig::connect) runs it if that is needed. Put it
/// into a migration if the application does not own the schema. It begins and commits no
/// transaction. It keeps leases, settings and grants, and clients go on working meanwhile. For a
/// user who does not own an installed schema, it only warns.
pub const BACKEND_SQL: &str = concat!(
    include_str!("../../sql/fence.sql"),
    "\n",
    include_str!("../../sql/backend/1_begin.sql"),
    include_str!("../../sql/backend/2_tables.sql"),
    include_str!("../../sql/backend/3_queue.sql"),
    include_str!("../../sql/backend/4_acquire.sql"),
    include_str!("../../sql/backend/5_leases.sql"),
    include_str!("../../sql/backend/6_upkeep.sql"),
    include_str!("../../sql/backend/7_apply.sql"),
    include_str!("../../sql/backend/8_run.sql"),
    include_str!("../../sql/backend/9_end.sql"),
);

/// [`FENCE_SQL`] for another schema, whose function is then `SCHEMA.fence`. The name is taken as it
/// is, with its capitals, and the script quotes it.
///
/// # Errors
/// [`Invalid`](leasehold::ErrorKind::Invalid) for a name that
/// [`lock_schema`](crate::PostgresConfig::lock_schema) would refuse.
pub fn fence_sql(lock_schema: &str) -> Result<String> {
    Ok(LockSchema::new(lock_schema)?.rewrite(FENCE_SQL))
}

/// [`BACKEND_SQL`] for another [`lock_schema`](crate::PostgresConfig::lock_schema).
///
/// # Errors
/// As [`fence_sql`].
pub fn backend_sql(lock_schema: &str) -> Result<String> {
    Ok(LockSchema::new(lock_schema)?.rewrite(BACKEND_SQL))
}

/// [`BACKEND_SQL`] as one transaction. With `unless_under_way`, it only waits if another process is
/// installing. The server ends that wait after `patience`, whatever its own timeouts are.
///
/// One that waited must see what the other has installed, whatever the default isolation level is.
/// The commit has all tables locked, so it waits for no standby; the first grant does.
pub(crate) fn installation(
    schema: &LockSchema,
    unless_under_way: bool,
    patience: Duration,
) -> String {
    let script = schema.rewrite(BACKEND_SQL);
    let lock = schema.rewrite("1279806542, pg_catalog.hashtext('leasehold')");
    let millis = patience.as_millis().max(1);
    format!(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        SET LOCAL synchronous_commit = local;
        SET LOCAL lock_timeout = {millis};
        SET LOCAL statement_timeout = '1min';
        DO $once$ BEGIN
            PERFORM pg_catalog.pg_advisory_xact_lock_shared(1279806540, 0);
            IF pg_catalog.pg_try_advisory_xact_lock({lock}) OR NOT {unless_under_way} THEN
                EXECUTE $script${script}$script$;
            ELSE
                PERFORM pg_catalog.pg_advisory_xact_lock({lock});
            END IF;
        END $once$"
    )
}

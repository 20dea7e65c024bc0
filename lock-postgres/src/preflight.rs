//! Checks whether a database is fit for locks.

use std::{cmp::Reverse, fmt};

use leasehold::{Effect, Error, ErrorKind, Result};
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    connect::{Checked, Link},
    error::unexpected,
    schema,
};

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Good to know.
    Note,
    /// Usable, with the risk that the finding describes.
    Warn,
    /// Not fit for locks as it is: connecting fails.
    Refuse,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Note => "note",
            Self::Warn => "warn",
            Self::Refuse => "refuse",
        })
    }
}

/// One thing that [`PostgresConfig::preflight`](crate::PostgresConfig::preflight) found, with what
/// to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// What was looked at: `version`, `role`, `encoding`, `persistence`, `schema`, `permissions`,
    /// `replicas` or `vacuum`.
    pub check: &'static str,
    /// How bad it is.
    pub severity: Severity,
    /// What was found, and what can happen because of it.
    pub reason: String,
    /// What to do.
    pub remedy: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<6} {:<11} {} -> {}", self.severity, self.check, self.reason, self.remedy)
    }
}

/// What any user may ask. It names nothing in the schema, so it can't fail for lack of that.
const FACTS: &str = "
SELECT pg_catalog.to_json(facts)::text FROM (SELECT
    current_setting('server_version_num')::int / 10000 AS version,
    pg_is_in_recovery() AS standby,
    current_setting('transaction_read_only') = 'on' AS read_only,
    current_setting('server_encoding') AS encoding,
    current_setting('fsync') = 'on' AS fsync,
    current_setting('autovacuum') = 'on' AS autovacuum,
    current_setting('synchronous_standby_names') <> ''
        AND current_setting('synchronous_commit') <> 'local' AS synchronous,
    quote_ident(current_user) AS user,
    coalesce((SELECT has_schema_privilege(oid, 'CREATE') FROM pg_namespace
        WHERE nspname = 'leasehold'), has_database_privilege(current_database(), 'CREATE'))
        AS may_install,
    (SELECT bool_and(has_schema_privilege(n.oid, 'USAGE')
            AND has_function_privilege(p.oid, 'EXECUTE'))
        FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
        WHERE nspname = 'leasehold' AND proname IN ('run', 'apply', 'status')) AS may_lock
) AS facts";

const STATUS: &str = "SELECT pg_catalog.to_json(status)::text FROM leasehold.status() AS status";

#[derive(Deserialize)]
struct Facts {
    version: u32,
    standby: bool,
    read_only: bool,
    encoding: String,
    fsync: bool,
    autovacuum: bool,
    synchronous: bool,
    user: String,
    may_install: bool,
    /// `None` if the backend is not installed.
    may_lock: Option<bool>,
    #[serde(skip)]
    status: Option<Status>,
}

#[derive(Deserialize)]
struct Status {
    version: i32,
    oldest_client: i32,
    failover_wait: String,
    sees_failovers: bool,
}

async fn ask<T: DeserializeOwned>(link: &mut Link, sql: &str) -> Result<T> {
    let row = link.row(sql, &[]).await?;
    let text = row.try_get(0).map_err(|error| unexpected(&error))?;
    serde_json::from_str(text).map_err(|error| unexpected(&error))
}

async fn facts(link: &mut Link) -> Result<Facts> {
    let mut facts: Facts = ask(link, FACTS).await?;
    if facts.may_lock == Some(true) {
        facts.status = Some(ask(link, STATUS).await?);
    }
    Ok(facts)
}

/// All findings, the worst first. This changes nothing.
pub(crate) async fn check(mut link: Link, settings: &Checked) -> Result<Vec<Finding>> {
    let facts = facts(&mut link).await?;
    link.close();
    Ok(judge(&facts, settings, settings.install))
}

/// Refuses a new connection that is not fit for locks, and installs the schema if it is missing.
pub(crate) async fn admit(mut link: Link, settings: &Checked, install: bool) -> Result<Link> {
    let found = facts(&mut link).await?;
    or_refuse(&judge(&found, settings, install))?;
    if found.may_lock.is_none() {
        let installed = link.script(&schema::installation()).await;
        installed.map_err(|error| error.with_context("can't install the schema `leasehold`"))?;
        // Another user, or another version, may have been faster.
        or_refuse(&judge(&facts(&mut link).await?, settings, false))?;
    }
    Ok(link)
}

fn or_refuse(findings: &[Finding]) -> Result<()> {
    let Some(Finding { check, severity: Severity::Refuse, reason, remedy }) = findings.first()
    else {
        return Ok(());
    };
    let kind = match *check {
        // A failover may be under way.
        "role" => ErrorKind::Unavailable,
        "permissions" => ErrorKind::Denied,
        _ => ErrorKind::Unsupported,
    };
    let error = Error::new(kind, Effect::None, format!("{reason} -> {remedy}"));
    Err(error.with_code(format!("PREFLIGHT {check}")))
}

fn judge(facts: &Facts, settings: &Checked, install: bool) -> Vec<Finding> {
    use Severity::{Note, Refuse, Warn};

    let Facts { version, encoding, user, .. } = facts;
    let mut findings = Vec::new();
    let mut found = |check, severity, reason: &str, remedy: &str| {
        findings.push(Finding { check, severity, reason: reason.into(), remedy: remedy.into() });
    };
    if *version < 14 {
        found("version", Refuse, &format!("PostgreSQL {version} is too old"), "use 14 or newer");
    }
    if facts.standby {
        found("role", Refuse, "the server is a standby", "connect to the primary");
    } else if facts.read_only {
        found("role", Refuse, "transactions are read-only", "unset default_transaction_read_only");
    }
    if encoding != "UTF8" {
        let reason =
            format!("the database has the encoding {encoding}, which can't hold every key");
        found("encoding", Refuse, &reason, "use a database with the encoding UTF8");
    }
    if !facts.fsync {
        found(
            "persistence",
            if settings.allow_fsync_off { Warn } else { Refuse },
            "fsync is off: after a power failure, two processes can hold one key",
            "set fsync = on, or for tests use the setting allow_fsync_off",
        );
    }
    if !facts.autovacuum {
        let reason = "autovacuum is off: the table of leases grows with every lock";
        found(
            "vacuum",
            Warn,
            reason,
            "set autovacuum = on, or VACUUM leasehold.claims every minute",
        );
    }
    let missing = "the backend is not installed in the schema `leasehold`";
    let run_it = "run leasehold_postgres::BACKEND_SQL, which `leasehold schema` prints";
    match facts.may_lock {
        None if !install => found("schema", Refuse, missing, run_it),
        None if facts.may_install => found("schema", Note, missing, "connecting installs it"),
        None => {
            found("permissions", Refuse, &format!("{missing}, and {user} may not do that"), run_it);
        }
        Some(false) => found(
            "permissions",
            Refuse,
            &format!("{user} may not use the schema `leasehold`"),
            &format!(
                "GRANT USAGE ON SCHEMA leasehold TO {user}; \
                 GRANT EXECUTE ON ALL ROUTINES IN SCHEMA leasehold TO {user}"
            ),
        ),
        Some(true) => {}
    }
    if let Some(Status { version, oldest_client, failover_wait, sees_failovers }) = &facts.status {
        let ours = schema::VERSION;
        if !(*oldest_client..=*version).contains(&ours) {
            let reason = format!("the schema has version {version}, and this client needs {ours}");
            found("schema", Refuse, &reason, "use a version of Leasehold that fits the schema");
        }
        let synchronous = "replicate synchronously, and promote only a synchronous standby";
        if !sees_failovers {
            let reason = "the server does not show its timeline, so a failover goes unnoticed: if \
                          it loses commits, two processes can hold one key";
            found("replicas", Warn, reason, synchronous);
        } else if !facts.synchronous {
            let reason = format!(
                "a failover can lose the last grants, so new locks wait {failover_wait} after one"
            );
            let remedy = format!("keep every ttl within that time, or {synchronous}");
            found("replicas", Note, &reason, &remedy);
        }
    }
    findings.sort_by_key(|finding| Reverse(finding.severity));
    findings
}

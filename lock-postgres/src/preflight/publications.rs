//! Finds publications that automatically include new tables of the schema.
//!
//! A subscriber that lacks such a table stops replicating, including the application's own tables.

use leasehold::{Result, observe};

use super::{
    Finding,
    Severity::{Note, Warn},
    facts::Facts,
};
use crate::connect::{Link, ValidatedConfig};

const OF_ALL_TABLES: &str = "
SELECT coalesce(pg_catalog.json_agg(quote_ident(pubname) ORDER BY pubname), '[]')::text
FROM pg_publication WHERE puballtables";

/// From PostgreSQL 15 on.
const OR_OF_THE_SCHEMA: &str = "
    OR oid IN (SELECT pnpubid FROM pg_publication_namespace
        WHERE pnnspid = to_regnamespace(quote_ident('leasehold')))";

/// A warning while tables are still to be created. Later the subscribers may well have them.
pub(super) async fn check(
    link: &mut Link,
    facts: &Facts,
    settings: &ValidatedConfig,
) -> Result<Option<Finding>> {
    if !facts.publishes {
        return Ok(None);
    }

    let ValidatedConfig { schema, dialer, .. } = settings;
    let sql = [OF_ALL_TABLES, if facts.version < 15 { "" } else { OR_OF_THE_SCHEMA }].concat();
    let names: Vec<String> = link.read(&schema.rewrite(&sql), dialer.lock_timeout()).await?;

    let reason = format!(
        "the publication {} includes Leasehold's tables in the schema `{schema}`: a subscriber \
         that lacks them stops replicating all tables",
        names.join(", ")
    );
    let remedy = format!(
        "on each subscriber, run the SQL that `{}` prints. Once the publisher has the tables too, \
         run ALTER SUBSCRIPTION ... REFRESH PUBLICATION on each subscriber",
        schema.script_command()
    );
    let severity = if facts.lacks_a_table() { Warn } else { Note };
    Ok((!names.is_empty()).then(|| Finding::new("publication", severity, &reason, &remedy)))
}

/// Logs what [`check`] finds. The command prints this module's warnings also without `--verbose`.
pub(super) async fn warn(link: &mut Link, facts: &Facts, settings: &ValidatedConfig) -> Result<()> {
    if let Some(found) = check(link, facts, settings).await? {
        observe::warn!(server = settings.dialer.server, "{} -> {}", found.reason, found.remedy);
    }
    Ok(())
}

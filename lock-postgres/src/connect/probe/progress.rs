//! The probe's queries, which look in `pg_stat_activity` for a call of this process.
//!
//! The call can't be identified exactly, since all processes send the same statement. So each
//! session that runs that statement, and began early enough, is a *candidate*.

use leasehold::Result;
use serde::Deserialize;

use crate::connect::Link;

/// Returns the [`Progress`]. The parameters are the fields of [`Search`], in their order.
///
/// `may_be_ours` marks the candidates, except those that only wait for their client. The call may
/// be hidden in three cases:
///
/// - The server is a standby.
/// - It tracks no activity, so that even the probe's own session does not show as active.
/// - A session of this application is in a transaction, but has another user, so it shows no state.
const PROGRESS: &str = "
SELECT pg_catalog.to_json(CASE
    WHEN bool_or(may_be_ours AND date_part('epoch', now() - query_start) >= $3::float8)
        THEN 'stalled'
    WHEN bool_or(may_be_ours) THEN 'running'
    WHEN pg_is_in_recovery() OR bool_or(CASE pid
        WHEN pg_backend_pid() THEN state IS DISTINCT FROM 'active'
        ELSE state IS NULL AND application_name = current_setting('application_name')
            AND coalesce(backend_xid, backend_xmin) IS NOT NULL END) THEN 'hidden'
    ELSE 'ended' END)::text
FROM (SELECT *, state = 'active' AND wait_event_type IS DISTINCT FROM 'Client'
        AND strpos(query, $1) > 0 AND query_start <= to_timestamp($2::float8) AS may_be_ours
    FROM pg_catalog.pg_stat_activity WHERE datname = current_database()) AS sessions";

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Progress {
    /// A candidate has run for at least the `long_runtime`.
    #[serde(rename = "stalled")]
    RunningLong,
    /// Only younger candidates run. They are probably calls of other processes, and end soon.
    #[serde(rename = "running")]
    RunningBriefly,
    /// There is no candidate.
    Ended,
    /// No candidate is visible, but the server may be hiding one.
    Hidden,
}

/// Describes the call to look for. Times are in seconds.
pub(super) struct Search<'a> {
    pub(super) statement: &'a str,
    /// A statement that began after this [`server_time`] is no candidate.
    pub(super) latest_start: f64,
    pub(super) long_runtime: f64,
}

impl Search<'_> {
    pub(super) async fn run(&self, link: &mut Link) -> Result<Progress> {
        let latest_start = self.latest_start.to_string();
        let long_runtime = self.long_runtime.to_string();
        link.query(PROGRESS, &[self.statement, &latest_start, &long_runtime]).await
    }
}

/// The server's time, in seconds since 1970.
pub(super) async fn server_time(link: &mut Link) -> Result<f64> {
    link.query("SELECT date_part('epoch', statement_timestamp())::numeric::text", &[]).await
}

//! Asks on a second connection whether the server is working on a call that has no answer yet.
//!
//! Behind a pooler, a client does not know which session has its call. But the probe has passed the
//! pooler's queue behind that call. So the call is among those that have begun by then, or it is
//! lost. Once all of those have ended, its answer is due.

use std::time::Duration;

use leasehold::{
    __internal::{PROBE_DELAY, SILENCE},
    Result,
};

use super::{Checked, Link};

/// By how much a call may begin after a probe that a pooler has passed on just behind it.
const MARGIN: Duration = Duration::from_millis(50);

const NOW: &str = "SELECT date_part('epoch', statement_timestamp())::numeric::text";

/// Whether a statement `$1` that began by the time `$2` is still running. `null` if that can't be
/// seen: on a standby, without `track_activities`, or if the call may have had another user.
const IS_RUNNING: &str = "
SELECT CASE
    WHEN bool_or(state = 'active' AND wait_event_type IS DISTINCT FROM 'Client'
        AND strpos(query, $1) > 0 AND query_start <= to_timestamp($2::float8)) THEN 'true'
    WHEN pg_is_in_recovery() OR bool_or(CASE pid
        WHEN pg_backend_pid() THEN state IS DISTINCT FROM 'active'
        ELSE state IS NULL AND application_name = current_setting('application_name')
            AND coalesce(backend_xid, backend_xmin) IS NOT NULL END) THEN 'null'
    ELSE 'false' END
FROM pg_catalog.pg_stat_activity WHERE datname = current_database()";

/// Whether the call should have had its answer by now; `false` if the server does not show that.
/// While the call may be running, this goes on and calls `note_stall`.
pub(super) async fn answer_is_due(
    settings: &Checked,
    note_stall: impl Fn() + Send,
) -> Result<bool> {
    let Checked { dialer, run, .. } = settings;
    let runtime = &dialer.runtime;
    let dial = || dialer.dial(|link: Link| async { Ok((link, runtime.now())) });
    let (mut link, mut connected) = dial().await?;
    let latest_start = (link.ask::<f64>(NOW, &[]).await? + MARGIN.as_secs_f64()).to_string();
    runtime.sleep(MARGIN).await;
    loop {
        let is_running: Option<bool> = link.ask(IS_RUNNING, &[run, &latest_start]).await?;
        if is_running != Some(true) {
            link.close();
            return Ok(is_running.is_some());
        }
        note_stall();
        if runtime.now().since(connected) < SILENCE {
            runtime.sleep(PROBE_DELAY / 2).await;
        } else {
            // A commit waits for good if its standby was promoted. The address then leads there.
            link.close();
            (link, connected) = dial().await?;
        }
    }
}

//! Decides whether a call that was denied for lack of a privilege is worth retrying.
//!
//! When credentials rotate, the old user loses its privileges or is dropped, but its sessions stay
//! open. A new login may then have the privileges again, so jobs and elections should retry instead
//! of ending. `Connection::call` has this decided before it drops the denied connection.
//!
//! The user is *fixed* if every connection logs in under the same name, which is the case unless a
//! `credentials` function provides the login.
//!
//! There are two kinds of retries. The mark on the returned error says whether to retry this
//! *call*. The dialer's `LoginRetries` say whether to retry after a rejected *login*. As a side
//! effect, this module forbids the latter if a fixed user has lost its privileges. That applies to
//! all connections of the dialer, until it next connects successfully.

use leasehold::{Error, Timestamp, timeout_at};

use crate::{
    connect::{Link, ValidatedConfig, rejection::Retry},
    preflight,
};

/// Marks the `denial` for a retry of the call if a new login may have the privilege that `link`
/// lacks. If the user is fixed and has lost its privileges, this also ends the retries of logins.
pub(super) async fn decide_on_retry(
    denial: Error,
    link: &mut Link,
    settings: &ValidatedConfig,
) -> Error {
    // If the denied session passes the preflight's check, it lacks a privilege that the check does
    // not cover. New connections would pass too, so nothing would ever end the retries.
    if passes_privilege_check(link, settings).await {
        return Retry::Forbidden.mark(denial);
    }
    if !settings.dialer.login.has_fixed_user {
        return Retry::Allowed.mark(denial);
    }

    // No other user can replace a fixed one, so a rejected login is final until one succeeds.
    settings.dialer.login.retries.forbid();
    let retry =
        if may_log_in_again(link, settings).await { Retry::Allowed } else { Retry::Forbidden };
    retry.mark(denial)
}

async fn passes_privilege_check(link: &mut Link, settings: &ValidatedConfig) -> bool {
    let clock = settings.dialer.runtime.clock();
    let checking = preflight::has_privileges(link, settings);

    let has_privileges = timeout_at(clock, deadline(settings), checking).await;
    has_privileges.unwrap_or(false)
}

/// Whether the fixed user can log in again. It can if a role with its name exists. It also can if a
/// pooler has mapped it to another role, since the pooler may choose a new one.
///
/// This asks the old session, because PgBouncer keeps a dropped user's new login waiting.
async fn may_log_in_again(link: &mut Link, settings: &ValidatedConfig) -> bool {
    // Unlike `session_user`, this setting can be read after the role was dropped.
    let sql = "SELECT (to_regrole(quote_ident(role)) IS NOT NULL OR role <> $1)::text \
               FROM current_setting('session_authorization') AS role";
    let login_name = link.user.clone();
    let clock = settings.dialer.runtime.clock();

    match timeout_at(clock, deadline(settings), link.query(sql, &[&login_name])).await {
        Some(Ok(may_log_in)) => may_log_in,
        Some(Err(_)) | None => false,
    }
}

/// When a query that is sent now is given up.
fn deadline(settings: &ValidatedConfig) -> Timestamp {
    settings.dialer.runtime.now() + settings.response_timeout.silence()
}

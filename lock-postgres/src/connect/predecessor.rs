//! Ends the server's session of a *stale* connection: one that was kept while the process was idle,
//! and has failed at its next use. The link that replaces it does so with its first query.
//!
//! The failed call is retried on the new link, but the original may still reach the old session.
//! An acquire could then be granted after its retry was refused. Releasing the lease id would
//! prevent that too, but a caller that polls needs the same id again.

use serde::Deserialize;
use tokio_postgres::{Client, SimpleQueryMessage};

/// Identifies a session on the server, even after its process id is reused.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) struct Session {
    pub(super) process_id: i32,
    /// When the server was started, in microseconds since 1970.
    server_started: i64,
    /// A time at which the session existed, in the same unit.
    seen_at: i64,
}

/// What a link knows about the session of the link that it has replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Predecessor {
    /// No stale link was replaced, or the attempt to end its session has failed.
    Unknown,
    /// This session may still run a call, and is yet to be ended.
    Stale(Session),
    /// The session is gone or terminated, so later queries see all that it will ever commit.
    Ended,
}

impl Predecessor {
    /// Makes one attempt to end a stale session. That fails if the session belongs to another user,
    /// which hides its `backend_start`, or if this user lacks a privilege.
    pub(super) async fn end(&mut self, client: &Client) {
        let Self::Stale(Session { process_id, server_started, seen_at }) = *self else { return };
        *self = Self::Unknown;

        // This returns a row only if the session may have survived. The cases are, in order:
        // - another process;
        // - another server, or a restarted one, on which the process id means another session;
        // - a hidden start time, so that the session can't be identified;
        // - a later session with the same process id;
        // - the stale session, which is terminated. The function never returns NULL.
        let sql = format!(
            "SELECT FROM pg_catalog.pg_stat_activity WHERE CASE
                WHEN pid <> {process_id} THEN false
                WHEN (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint
                    <> {server_started} THEN false
                WHEN backend_start IS NULL THEN true
                WHEN (date_part('epoch', backend_start) * 1000000)::bigint > {seen_at} THEN false
                ELSE pg_terminate_backend(pid) IS NULL END"
        );
        let Ok(messages) = client.simple_query(&sql).await else { return };

        let has_row = messages.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_)));
        if !has_row {
            *self = Self::Ended;
        }
    }
}

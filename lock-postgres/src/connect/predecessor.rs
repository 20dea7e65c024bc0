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
    /// No stale link was replaced.
    None,
    /// This session may still run a call, and is yet to be ended.
    Stale(Session),
    /// The session is gone or terminated, so later queries see all that it will ever commit.
    Ended,
    /// The attempt to end the session has failed.
    MayHaveSurvived,
}

impl Predecessor {
    /// Makes one attempt to end a stale session. That fails if the session belongs to another user,
    /// which hides its `backend_start`, or if this user lacks a privilege.
    pub(super) async fn end(&mut self, client: &Client) {
        let Self::Stale(Session { process_id, server_started, seen_at }) = *self else { return };
        *self = Self::MayHaveSurvived;

        let find_survivor = format!(
            concat!(
                "SELECT FROM pg_catalog.pg_stat_activity WHERE CASE",
                // Another process.
                "
                WHEN pid <> {process_id} THEN false",
                // Another server, or a restarted one, where the process id means another session.
                "
                WHEN (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint
                    <> {server_started} THEN false",
                // The start time is hidden, so this may be the stale session: a survivor.
                "
                WHEN backend_start IS NULL THEN true",
                // A later session with the same process id.
                "
                WHEN (date_part('epoch', backend_start) * 1000000)::bigint > {seen_at} THEN false",
                // The stale session. It is terminated, and `IS NULL` turns any result into false.
                "
                ELSE pg_terminate_backend(pid) IS NULL END",
            ),
            process_id = process_id,
            server_started = server_started,
            seen_at = seen_at,
        );
        let Ok(messages) = client.simple_query(&find_survivor).await else { return };

        let has_survivor =
            messages.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_)));
        if !has_survivor {
            *self = Self::Ended;
        }
    }
}

//! Ends the server's session of a stale connection: one that was kept while idle, and has failed at
//! its first use.
//!
//! The failed call is retried on a new connection, but may itself still reach the old session. It
//! could then be granted after the retry was refused. Releasing its id would prevent that too, but
//! a caller that polls uses the same id again.

use serde::Deserialize;
use tokio_postgres::{Client, SimpleQueryMessage};

/// Identifies a session even after its process id is reused. Instants are in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) struct Session {
    pub(super) process_id: i32,
    server_started: i64,
    /// An instant at which the session existed.
    seen_at: i64,
}

/// The session that a connection has replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Predecessor {
    Unknown,
    Stale(Session),
    /// It commits nothing after the statements that this connection runs from now on.
    Ended,
}

impl Predecessor {
    /// Makes one attempt to end a stale session. It fails if that belongs to another user, whose
    /// `backend_start` is hidden, or if this user lacks a privilege.
    pub(super) async fn end(&mut self, client: &Client) {
        let Self::Stale(Session { process_id, server_started, seen_at }) = *self else { return };
        *self = Self::Unknown;

        // This terminates the session if it still exists, and returns a row only if it may have
        // survived. Another server or a later start means that the process id was reused.
        let sql = format!(
            "SELECT FROM pg_catalog.pg_stat_activity WHERE CASE
                WHEN pid <> {process_id} THEN false
                WHEN (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint
                    <> {server_started} THEN false
                WHEN backend_start IS NULL THEN true
                WHEN (date_part('epoch', backend_start) * 1000000)::bigint > {seen_at} THEN false
                ELSE pg_terminate_backend(pid) IS NULL END"
        );
        let is_survivor = |message: &_| matches!(message, SimpleQueryMessage::Row(_));
        if client.simple_query(&sql).await.is_ok_and(|messages| !messages.iter().any(is_survivor)) {
            *self = Self::Ended;
        }
    }
}

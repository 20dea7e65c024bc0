//! Deletes expired leases and queue entries (*claims*) from the server's table, periodically.
//!
//! A *short* sweep shares the main connection, so it has a short timeout. While another session has
//! a long transaction, a sweep can take much longer. After two cancellations, a *long* sweep
//! therefore runs on a dedicated connection. No lock depends on a sweep, so failures are only
//! logged.

use std::time::Duration;

use leasehold::{Error, Result, observe, timeout_at};
use tokio::sync::Notify;

use super::{Link, ValidatedConfig};
use crate::protocol::{Reply, Response};

/// The `statement_timeout` of a sweep on the main connection.
pub(super) const SHORT_SWEEP_TIMEOUT: Duration = Duration::from_millis(250);

/// The `statement_timeout` of a sweep on a dedicated connection.
const LONG_SWEEP_TIMEOUT: Duration = Duration::from_secs(60);

/// After so many short sweeps in a row were cancelled, a long one follows. One is not enough, since
/// a stall of the server cancels a sweep of many processes, which must not all connect.
const CANCELLATIONS_BEFORE_LONG_SWEEP: u32 = 2;

/// The SQLSTATE of a statement that has run into its `statement_timeout`.
const QUERY_CANCELED: &str = "57014";

/// The statements of one sweep, which return a [`Reply`]. They bypass the procedure `run`: it
/// commits, and so can't share a round trip with the setting of a timeout.
pub(super) fn statements(settings: &ValidatedConfig, limit: Duration) -> String {
    let millis = limit.as_millis();
    settings.schema.rewrite(&format!(
        r#"SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        SET LOCAL statement_timeout = {millis};
        SELECT pg_catalog.to_json(leasehold.apply('[{{"op":"sweep","keys":[]}}]'))::text;
        SET LOCAL synchronous_commit = off"#
    ))
}

/// Whether another sweep should follow at once.
#[derive(PartialEq, Eq)]
pub(crate) enum Outcome {
    Finished,
    ClaimsLeft,
}

impl Outcome {
    pub(crate) fn of(reply: &Reply) -> Self {
        match reply.answers[..] {
            [Response::Done(false)] => Self::ClaimsLeft,
            _ => Self::Finished,
        }
    }
}

/// The sweeps that have failed since the last success.
pub(crate) struct Failures<'a> {
    settings: &'a ValidatedConfig,
    long_sweep_wanted: &'a Notify,
    cancellations: u32,
    has_warned: bool,
}

impl<'a> Failures<'a> {
    pub(crate) const fn new(settings: &'a ValidatedConfig, long_sweep_wanted: &'a Notify) -> Self {
        Self { settings, long_sweep_wanted, cancellations: 0, has_warned: false }
    }

    pub(crate) const fn clear(&mut self) {
        self.cancellations = 0;
        self.has_warned = false;
    }

    /// Records the failure of a short sweep, and asks for a long one if that may help.
    pub(crate) fn add(&mut self, error: &Error) {
        if error.code() == Some(QUERY_CANCELED) {
            self.cancellations += 1;
            if self.cancellations == CANCELLATIONS_BEFORE_LONG_SWEEP {
                self.cancellations = 0;
                self.long_sweep_wanted.notify_waiters();
            }
        } else if !self.has_warned {
            self.has_warned = true;
            warn(self.settings, error);
        }
    }
}

/// Does a long sweep whenever one is `wanted`. This never ends.
pub(crate) async fn serve_long_sweeps(settings: &ValidatedConfig, wanted: &Notify) {
    let mut has_warned = false;
    loop {
        wanted.notified().await;
        let result = Box::pin(long_sweep(settings)).await;
        if !has_warned && let Err(error) = &result {
            warn(settings, error);
        }
        has_warned = result.is_err();
    }
}

/// Connects, and sweeps until nothing is left. The server lets one process sweep at a time, so the
/// short sweeps of all processes return at once meanwhile.
async fn long_sweep(settings: &ValidatedConfig) -> Result<()> {
    let runtime = &settings.dialer.runtime;
    let sql = statements(settings, LONG_SWEEP_TIMEOUT);
    let timeout = LONG_SWEEP_TIMEOUT + settings.response_timeout.silence();
    let mut link = settings.dialer.dial(|link: Link| async { Ok(link) }).await?;

    loop {
        let reply =
            timeout_at(runtime.clock(), runtime.now() + timeout, link.query_script(&sql)).await;
        let reply = reply.ok_or_else(|| Error::no_answer("sweep", timeout))??;
        if Outcome::of(&reply) == Outcome::Finished {
            link.close();
            return Ok(());
        }
    }
}

fn warn(settings: &ValidatedConfig, error: &Error) {
    let server = &settings.dialer.display_name;
    let error = error as &dyn std::error::Error;
    observe::warn!(
        server,
        error,
        "can't delete old rows: their table grows until this error is fixed"
    );
}

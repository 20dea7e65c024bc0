//! A *sweep* deletes expired leases and queue entries (*claims*) from the server's table.
//!
//! The worker runs a *short* sweep periodically. That shares the main connection, so the server
//! cancels it after a short timeout. While another session has a long transaction, a sweep can need
//! much longer. After two cancellations, [`Failures`] therefore asks [`serve_long_sweeps`] for a
//! *long* sweep on a dedicated connection. No lock depends on a sweep, so failures are only logged.

use std::time::Duration;

use leasehold::{Error, Result, observe, timeout_at};
use tokio::sync::Notify;

use super::{Link, ValidatedConfig};
use crate::{
    error::QUERY_CANCELED,
    protocol::{Reply, Response},
};

/// The `statement_timeout` of a sweep on the main connection.
pub(super) const SHORT_SWEEP_TIMEOUT: Duration = Duration::from_millis(250);

/// The `statement_timeout` of a sweep on a dedicated connection.
const LONG_SWEEP_TIMEOUT: Duration = Duration::from_secs(60);

/// After so many cancelled short sweeps, a long one follows. One is not enough: a brief stall of
/// the server cancels the sweeps of many processes, which must not all open another connection.
const CANCELLATIONS_BEFORE_LONG_SWEEP: u32 = 2;

/// The statements of one sweep, which return a [`Reply`]. Its commit need not be durable.
///
/// Other operations go through the SQL procedure `run`. These call `apply` directly, because `run`
/// commits, and so can't share a transaction with the `SET LOCAL` of a timeout.
pub(super) fn statements(settings: &ValidatedConfig, timeout: Duration) -> String {
    let millis = timeout.as_millis();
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
    /// The server deletes a limited number of rows per sweep, and has reached that limit.
    ExpiredRowsLeft,
}

impl Outcome {
    pub(crate) fn of(reply: &Reply) -> Self {
        match reply.responses[..] {
            [Response::Done(has_deleted_all)] if !has_deleted_all => Self::ExpiredRowsLeft,
            _ => Self::Finished,
        }
    }
}

/// The short sweeps that have failed since the last success.
pub(crate) struct Failures<'a> {
    settings: &'a ValidatedConfig,
    long_sweep_wanted: &'a Notify,
    /// How many were cancelled since the last request for a long sweep.
    cancellations: u32,
    /// Whether a failure other than a cancellation was logged. Only the first one is.
    has_warned: bool,
}

impl<'a> Failures<'a> {
    pub(crate) const fn new(settings: &'a ValidatedConfig, long_sweep_wanted: &'a Notify) -> Self {
        Self { settings, long_sweep_wanted, cancellations: 0, has_warned: false }
    }

    /// Records the success of a short sweep.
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
    // Of consecutive failures, only the first is logged.
    let mut has_warned = false;
    loop {
        wanted.notified().await;
        match Box::pin(long_sweep(settings)).await {
            Ok(()) => has_warned = false,
            Err(_) if has_warned => {}
            Err(error) => {
                warn(settings, &error);
                has_warned = true;
            }
        }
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
        let deadline = runtime.now() + timeout;
        let reply = match timeout_at(runtime.clock(), deadline, link.query_script(&sql)).await {
            Some(result) => result?,
            None => return Err(Error::no_answer("sweep", timeout)),
        };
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

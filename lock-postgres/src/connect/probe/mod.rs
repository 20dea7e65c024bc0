//! Tells a slow server from a dead connection when the response to a call is late.
//!
//! A [`Probe`] opens a second connection, and asks whether the call is still running
//! ([`progress`]). This works behind a pooler too: the probe passes through the pooler's queue
//! after the call, so by then the call has either started or been lost.
//!
//! The failure detector keeps the main connection while the probe reports one of two things:
//!
//! - A *stall*: the server is still working on the call.
//! - A *silent server*, which does not react to the probe either. A new connection would not help.
//!
//! Once the call has ended, its response is *due*. If it does not come, the connection is dead.

mod progress;

use std::{
    future::{pending, ready},
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{Result, Timestamp};
use leasehold_net::{
    DIAL_INTERVAL, FailureDetector, SILENCE_TIMEOUT, Timeout, wait_for_late_response,
};

use self::progress::{Progress, Search, server_time};
use super::{Link, ValidatedConfig};
use crate::error::is_unresponsive;

/// How much later than the probe a call may start, although the pooler forwarded it first.
const POOLER_REORDER_MARGIN: Duration = Duration::from_millis(50);

/// How often a probe queries the server again, or repeats its report of a stall.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A server counts as silent once a probe's connection attempt has been pending for this long.
const CONNECT_GRACE_PERIOD: Duration = Duration::from_millis(100);

/// What a probe has found out about the late response.
#[derive(PartialEq)]
enum Verdict {
    /// The call is not running, so a working connection would deliver the response now.
    Due,
    Inconclusive,
}

/// The probing of one call on the main connection.
pub(super) struct Probe<'a> {
    pub(super) settings: &'a ValidatedConfig,
    pub(super) detector: &'a FailureDetector,
    /// The SQL of the call.
    pub(super) statement: &'a str,
    /// When the call was sent.
    pub(super) sent: Timestamp,
}

impl Probe<'_> {
    /// Probes once. Returns `true` if the response is due and has had time to arrive, and `false`
    /// if the probe can't tell. The caller drops this future when the response arrives.
    pub(super) async fn finds_connection_dead(&self) -> bool {
        let runtime = &self.settings.dialer.runtime;
        let began = runtime.now();

        let verdict = self.poll_until_call_ends().boxed().await;
        wait_for_late_response(runtime.clock(), runtime.now().since(began)).await;
        verdict.is_ok_and(|verdict| verdict == Verdict::Due)
    }

    /// Polls the server, and reports a stall, for as long as the call may be running.
    async fn poll_until_call_ends(&self) -> Result<Verdict> {
        let runtime = &self.settings.dialer.runtime;
        let waited = runtime.now().since(self.sent);

        let mut link = self.connect().await?;
        let mut next_connect = runtime.now() + SILENCE_TIMEOUT;

        let search = Search {
            statement: self.statement,
            latest_start: server_time(&mut link).await? + POOLER_REORDER_MARGIN.as_secs_f64(),
            stall_age: (waited / 2).as_secs_f64(),
        };
        let margin_end = runtime.now() + POOLER_REORDER_MARGIN;

        loop {
            let may_start_later = runtime.now() < margin_end;
            match search.run(&mut link).await? {
                Progress::Stalled => {
                    // In a stall, all processes probe at once. Each disconnects for a while, so
                    // that the probes don't use up the server's connections.
                    link.close();
                    self.report_stall_until(next_connect).await;

                    // After a failover, this reaches the new primary. That ends the wait for a
                    // commit that would hang forever on the old one.
                    link = self.connect().await?;
                    next_connect = runtime.now() + SILENCE_TIMEOUT;
                }
                // The pooler may not have started the call yet, so ask again after the margin.
                _ if may_start_later => runtime.sleep_until(margin_end).await,
                Progress::Running => {
                    self.report_stall();
                    runtime.sleep(POLL_INTERVAL).await;
                }
                Progress::Ended => {
                    link.close();
                    return Ok(Verdict::Due);
                }
                Progress::Hidden => {
                    // Without evidence, the response is due after the longest allowed silence.
                    link.close();
                    let silence_end = self.sent + self.settings.response_timeout.silence();
                    let is_due = runtime.now() >= silence_end;
                    return Ok(if is_due { Verdict::Due } else { Verdict::Inconclusive });
                }
            }
        }
    }

    /// Makes the detector keep the main connection for a [`DIAL_INTERVAL`].
    fn report_stall(&self) {
        let now = self.settings.dialer.runtime.now();
        let seen_at = match self.settings.response_timeout {
            Timeout::Default(_) => now,
            // An explicit timeout also limits the wait for a server that is at work. The report is
            // backdated, so that it expires by that limit.
            timeout @ Timeout::Set(_) => {
                let limit = self.sent + timeout.silence();
                now.min(limit.before(DIAL_INTERVAL))
            }
        };
        self.detector.note_stall(seen_at);
    }

    async fn report_stall_until(&self, end: Timestamp) {
        let runtime = &self.settings.dialer.runtime;
        self.report_stall();
        while runtime.now() < end {
            runtime.sleep_until(end.min(runtime.now() + POLL_INTERVAL)).await;
            self.report_stall();
        }
    }

    /// Opens the probe's connection. With the default timeout, this also reports whether the server
    /// is silent. An explicit timeout is strict, so a silent server gets no extra time.
    async fn connect(&self) -> Result<Link> {
        let dialer = &self.settings.dialer;
        let connecting = dialer.dial(|link| ready(Ok(link)));
        if matches!(self.settings.response_timeout, Timeout::Set(_)) {
            return connecting.await;
        }

        let attempt = tokio::select! {
            biased;
            attempt = connecting => attempt,
            never = self.report_silent_server() => never,
        };

        let has_server_reacted = !attempt.as_ref().is_err_and(is_unresponsive);
        if has_server_reacted && self.detector.is_server_silent() {
            self.report_end_of_silence().await;
        }
        attempt
    }

    /// Reports after a grace period that the server is silent. This never returns.
    ///
    /// The detector learns that from a *knock*: a test of whether the server reacts at all. The
    /// server counts as silent from the start of a knock until its end.
    async fn report_silent_server(&self) -> Result<Link> {
        let runtime = &self.settings.dialer.runtime;
        runtime.sleep(CONNECT_GRACE_PERIOD).await;

        // A reported stall says more than silence, so it is replaced only just before it expires.
        while self.detector.is_stalled(runtime.now() + CONNECT_GRACE_PERIOD * 2) {
            runtime.sleep(CONNECT_GRACE_PERIOD).await;
        }

        let unanswered_knock = pending();
        self.detector.await_knock(runtime.clock(), unanswered_knock).await;
        pending().await
    }

    /// Ends the silence with a knock that is answered at once.
    async fn report_end_of_silence(&self) {
        // A short reaction time would lower the latency that the detector expects of calls.
        const NOT_MEASURED: Duration = Duration::MAX;
        self.detector.await_knock(self.settings.dialer.runtime.clock(), ready(NOT_MEASURED)).await;
    }
}

//! Tells a slow server from a dead connection when the response to a call is late.
//!
//! A [`Probe`] opens a second connection, and asks whether the call is still running
//! ([`progress`]). This works behind a pooler too: the probe passes through the pooler's queue
//! after the call, so by then the call has either started or been lost.
//!
//! The failure detector keeps the main connection while the probe reports one of two things:
//!
//! - A *stall*: the server is still working on the call.
//! - A *silent server*, which does not react to the probe either. A new connection would not help
//!   ([`silence`]).
//!
//! Once the call has ended, its response is *due*. If it does not come, the connection is dead.

mod progress;
mod silence;

use std::time::Duration;

use futures::FutureExt as _;
use leasehold::{Result, Timestamp};
use leasehold_net::{
    DIAL_INTERVAL, FailureDetector, SILENCE_TIMEOUT, Timeout, wait_for_late_response,
};

use self::progress::{Progress, Search, server_time};
use super::{Link, ValidatedConfig};

/// How much later than the probe a call may start, although the pooler forwarded it first.
const POOLER_REORDER_MARGIN: Duration = Duration::from_millis(50);

/// How often a probe queries the server again, or repeats its report of a stall.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How often a probe reconnects during a long call. That notices a failover as soon as a silent
/// connection would be noticed.
const RECONNECT_INTERVAL: Duration = SILENCE_TIMEOUT;

/// How long the detector keeps the main connection after the report of a stall.
const STALL_REPORT_TTL: Duration = DIAL_INTERVAL;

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
        // The call may have spent part of its wait on the way, or in a pooler's queue.
        let long_runtime = runtime.now().since(self.sent) / 2;

        let mut link = self.connect().await?;
        let mut next_connect = runtime.now() + RECONNECT_INTERVAL;

        let search = Search {
            statement: self.statement,
            latest_start: server_time(&mut link).await? + POOLER_REORDER_MARGIN.as_secs_f64(),
            long_runtime: long_runtime.as_secs_f64(),
        };
        let margin_end = runtime.now() + POOLER_REORDER_MARGIN;

        let verdict = loop {
            // Within the margin, a pooler may not have started the call yet.
            let is_too_early = runtime.now() < margin_end;
            match search.run(&mut link).await? {
                Progress::RunningLong => {
                    link = self.reconnect_at(next_connect, link).await?;
                    next_connect = runtime.now() + RECONNECT_INTERVAL;
                }
                Progress::RunningBriefly | Progress::Ended | Progress::Hidden if is_too_early => {
                    runtime.sleep_until(margin_end).await;
                }
                Progress::RunningBriefly => {
                    self.report_stall();
                    runtime.sleep(POLL_INTERVAL).await;
                }
                Progress::Ended => break Verdict::Due,
                Progress::Hidden => break self.verdict_without_evidence(),
            }
        };
        link.close();
        Ok(verdict)
    }

    /// Closes `link`, reports a stall until `time`, and connects again.
    ///
    /// In a stall, all processes probe at once, and open links could use up the server's
    /// connections. And after a failover, only a new link reaches the new primary.
    async fn reconnect_at(&self, time: Timestamp, link: Link) -> Result<Link> {
        let runtime = &self.settings.dialer.runtime;
        link.close();

        self.report_stall();
        while runtime.now() < time {
            runtime.sleep_until(time.min(runtime.now() + POLL_INTERVAL)).await;
            self.report_stall();
        }
        self.connect().await
    }

    /// If the server hides the call, its response is due after the longest allowed silence.
    fn verdict_without_evidence(&self) -> Verdict {
        let silence_end = self.sent + self.settings.response_timeout.silence();
        let is_due = self.settings.dialer.runtime.now() >= silence_end;
        if is_due { Verdict::Due } else { Verdict::Inconclusive }
    }

    /// Makes the detector keep the main connection for [`STALL_REPORT_TTL`].
    fn report_stall(&self) {
        let now = self.settings.dialer.runtime.now();
        let seen_at = match self.settings.response_timeout {
            Timeout::Default(_) => now,
            // An explicit timeout also limits the wait for a server that is at work. The report is
            // backdated, so that it expires by that limit.
            timeout @ Timeout::Set(_) => {
                let limit = self.sent + timeout.silence();
                let latest_report = limit.before(STALL_REPORT_TTL);
                now.min(latest_report)
            }
        };
        self.detector.note_stall(seen_at);
    }
}

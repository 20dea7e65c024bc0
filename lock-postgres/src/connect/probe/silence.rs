//! Opens a probe's connection, and meanwhile tells the failure detector if the server is *silent*:
//! if it does not react to the attempt at all.
//!
//! The detector calls such a test of the server a *knock*. It counts the server as silent while it
//! awaits the result of one, which is the server's reaction time.

use std::{
    convert::Infallible,
    future::{pending, ready},
    time::Duration,
};

use leasehold::Result;
use leasehold_net::Timeout;

use super::Probe;
use crate::{connect::Link, error::is_unresponsive};

/// A server counts as silent once a probe's connection attempt has been pending for this long.
const CONNECT_GRACE_PERIOD: Duration = Duration::from_millis(100);

impl Probe<'_> {
    /// Opens the probe's connection. With the default timeout, this also reports whether the server
    /// is silent. An explicit timeout is strict, so a silent server gets no extra time.
    pub(super) async fn connect(&self) -> Result<Link> {
        let dialer = &self.settings.dialer;
        let connecting = dialer.dial(|link| ready(Ok(link)));
        if matches!(self.settings.response_timeout, Timeout::Set(_)) {
            return connecting.await;
        }

        let attempt = tokio::select! {
            biased;
            attempt = connecting => attempt,
            never = self.report_silent_server() => match never {},
        };

        let has_server_reacted = !attempt.as_ref().is_err_and(is_unresponsive);
        if has_server_reacted && self.detector.is_server_silent() {
            self.report_end_of_silence().await;
        }
        attempt
    }

    /// Reports after a grace period that the server is silent.
    async fn report_silent_server(&self) -> Infallible {
        let runtime = &self.settings.dialer.runtime;
        runtime.sleep(CONNECT_GRACE_PERIOD).await;

        // A reported stall says more than silence, so it stays while it outlasts the next check.
        let next_check_with_margin = CONNECT_GRACE_PERIOD * 2;
        while self.detector.is_stalled(runtime.now() + next_check_with_margin) {
            runtime.sleep(CONNECT_GRACE_PERIOD).await;
        }

        let no_reaction = pending();
        self.detector.await_knock(runtime.clock(), no_reaction).await;
        pending().await
    }

    async fn report_end_of_silence(&self) {
        // A short reaction time would lower the latency that the detector expects of calls.
        let unmeasured_reaction = ready(Duration::MAX);
        self.detector.await_knock(self.settings.dialer.runtime.clock(), unmeasured_reaction).await;
    }
}

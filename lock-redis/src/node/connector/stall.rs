//! Tells a stalled server from a dead one. A *stalled* server is alive, but holds back commands, as
//! in a pause of writes.

use std::time::Duration;

use futures::future::BoxFuture;
use leasehold::__internal::timeout;
use leasehold_net::{PROBE_DELAY, PROMPT_REACTION};

use super::Connector;
use crate::node::link::Link;

impl Connector {
    /// Sends a *knock*: a few bytes on a new connection without a handshake, which show whether the
    /// server reacts at all. Returns the reaction time, or `None` if `limit` passes first.
    pub(crate) async fn knock(&self, limit: Duration) -> Option<Duration> {
        let dialer = &self.0.dialer;
        let address = self.address().get();
        timeout(dialer.real_time.clock(), limit, dialer.knock(&address)).await
    }

    /// Whether a call without a deadline [waits through a stall](Self::wait_while_stalled).
    pub(in crate::node) fn outwaits_stalls(&self) -> bool {
        self.0.dialer.outwaits_stalls
    }

    /// Waits while a stall holds back the command that was just sent on `link`. For a dead server,
    /// this ends about when the response is overdue.
    pub(in crate::node) fn wait_while_stalled<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let real_time = &self.0.dialer.real_time;
            let detector = link.commands().detector();
            let round_trip = detector.round_trip();
            let late_after = round_trip + PROMPT_REACTION;
            let overdue_after = round_trip * 3 + PROBE_DELAY;

            // Knock once the response is late, so that the result is known when it is overdue. The
            // failure detector would only begin to knock then.
            real_time.sleep(late_after).await;
            let reaction = self.knock(overdue_after.saturating_sub(late_after)).await;
            if reaction.is_none() {
                return;
            }

            // The failure detector needs this long to diagnose a stall.
            real_time.sleep(PROBE_DELAY * 3).await;
            while detector.is_stalled(real_time.now()) {
                real_time.sleep(PROBE_DELAY).await;
            }
        })
    }
}

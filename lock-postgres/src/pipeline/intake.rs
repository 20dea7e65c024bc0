//! The worker's end of the channel, which receives submissions and keeps them until they are sent.
//! While a response is overdue, it also times out the callers that are waiting.

use leasehold::{Clock, Effect, Error, Timestamp, timeout_at};
use tokio::sync::mpsc;

use super::{
    activity::Activity, backlog::Backlog, linger::Linger, submission::Submission,
    unsent::UnsentRequests,
};
use crate::{connect::ValidatedConfig, protocol::Response};

/// The unsent submissions, and the trackers that see each submission arrive.
pub(super) struct Intake {
    pub(super) arrivals: mpsc::UnboundedReceiver<Submission>,
    pub(super) backlog: Backlog,
    pub(super) unsent: UnsentRequests,
    pub(super) linger: Linger,
    pub(super) activity: Activity,
}

impl Intake {
    pub(super) fn new(arrivals: mpsc::UnboundedReceiver<Submission>, now: Timestamp) -> Self {
        Self {
            arrivals,
            backlog: Backlog::default(),
            unsent: UnsentRequests::default(),
            linger: Linger::default(),
            activity: Activity::new(now),
        }
    }

    /// Whether the process is idle, and nothing is left to send.
    pub(super) fn is_idle(&self, now: Timestamp) -> bool {
        self.activity.is_idle(now) && self.backlog.is_empty()
    }

    /// Puts a submission into the backlog, unless it needs no round trip.
    pub(super) fn add(&mut self, submission: Submission) {
        self.activity.record_arrival(&submission);
        if self.unsent.admit(&submission) {
            self.linger.record_arrival(submission.arrived_at);
            self.backlog.push(submission);
        } else {
            // This is the release of a request that was never sent, so there is no lease.
            let was_live = false;
            submission.respond(Ok(Response::Done(was_live)));
        }
    }

    /// Adds all submissions that are in the channel, without waiting.
    pub(super) fn add_arrivals(&mut self) {
        while let Ok(submission) = self.arrivals.try_recv() {
            self.add(submission);
        }
    }

    /// Adds the submissions in the channel, and briefly waits for more if [`Linger`] expects some.
    pub(super) async fn gather(&mut self, clock: &dyn Clock) {
        loop {
            self.add_arrivals();

            let Some(until) = self.linger.waits_until() else { return };
            if self.backlog.fills_batch() {
                return;
            }

            match timeout_at(clock, until, self.arrivals.recv()).await.flatten() {
                Some(submission) => self.add(submission),
                None => return,
            }
        }
    }

    /// [Times out](Submission::time_out) the callers of the batches `in_flight`, and then every
    /// caller that has waited in the backlog for a whole timeout.
    ///
    /// This never ends. The connection polls it only while a response is overdue.
    pub(super) async fn time_out_callers(
        &mut self,
        in_flight: &mut [Vec<Submission>],
        settings: &ValidatedConfig,
        server_is_working: impl Fn() -> bool + Send,
    ) {
        let runtime = &settings.dialer.runtime;
        let timeout = settings.response_timeout.get();
        let in_flight_error = Error::no_answer("batch", timeout);
        let backlog_error = in_flight_error.clone().with_effect(Effect::None);

        loop {
            let began = runtime.now();
            for submission in in_flight.iter_mut().flatten() {
                submission.time_out(&in_flight_error, server_is_working());
            }

            runtime.sleep(timeout).await;
            self.add_arrivals();
            self.backlog.time_out_arrived_by(began, &backlog_error, server_is_working());
        }
    }
}

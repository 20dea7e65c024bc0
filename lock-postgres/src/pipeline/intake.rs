//! The worker's end of the queue, which receives submissions and keeps them until they are sent.

use leasehold::{Clock, Effect, Error, Timestamp, timeout_at};
use tokio::sync::mpsc;

use super::{
    activity::IdleTracker, backlog::Backlog, linger::Linger, submission::Submission,
    unsent::UnsentRequests,
};
use crate::{connect::ValidatedConfig, protocol::Response};

/// The unsent submissions, and the trackers that see each submission arrive.
pub(super) struct Intake {
    pub(super) arrivals: mpsc::UnboundedReceiver<Submission>,
    pub(super) backlog: Backlog,
    pub(super) unsent: UnsentRequests,
    pub(super) linger: Linger,
    pub(super) activity: IdleTracker,
}

impl Intake {
    pub(super) fn new(arrivals: mpsc::UnboundedReceiver<Submission>, now: Timestamp) -> Self {
        Self {
            arrivals,
            backlog: Backlog::default(),
            unsent: UnsentRequests::default(),
            linger: Linger::default(),
            activity: IdleTracker::new(now),
        }
    }

    /// Whether the process is idle, and nothing is left to send.
    pub(super) fn is_idle(&self, now: Timestamp) -> bool {
        self.activity.is_idle(now) && self.backlog.next_due() == Timestamp::MAX
    }

    pub(super) fn add(&mut self, submission: Submission) {
        self.activity.record_arrival(&submission);
        if self.unsent.admit(&submission) {
            self.linger.record_arrival(submission.arrived_at);
            self.backlog.push(submission);
        } else {
            // It releases a request that was never sent, so there is no lease.
            submission.respond(Ok(Response::Done(false)));
        }
    }

    pub(super) fn add_arrivals(&mut self) {
        while let Ok(submission) = self.arrivals.try_recv() {
            self.add(submission);
        }
    }

    /// Adds the submissions that have come, and those that are worth a short wait.
    pub(super) async fn gather(&mut self, clock: &dyn Clock) {
        loop {
            self.add_arrivals();

            let until = self.linger.waits_until().filter(|_| !self.backlog.fills_batch());
            let Some(until) = until else { return };
            let Some(Some(submission)) = timeout_at(clock, until, self.arrivals.recv()).await
            else {
                return;
            };
            self.add(submission);
        }
    }

    /// Runs for as long as the response for the `sent` submissions is overdue. It fails their
    /// callers, and those who wait behind them, unless they [keep waiting](Submission::overdue).
    pub(super) async fn fail_overdue(
        &mut self,
        sent: &mut [Vec<Submission>],
        settings: &ValidatedConfig,
        server_is_working: impl Fn() -> bool + Send,
    ) {
        let runtime = &settings.dialer.runtime;
        let timeout = settings.response_timeout.get();
        let no_response = Error::no_answer("batch", timeout);
        let unsent = no_response.clone().with_effect(Effect::None);

        loop {
            let began = runtime.now();
            for submission in sent.iter_mut().flatten() {
                submission.overdue(&no_response, server_is_working());
            }

            runtime.sleep(timeout).await;
            self.add_arrivals();
            self.backlog.fail_overdue(began, &unsent, server_is_working());
        }
    }
}

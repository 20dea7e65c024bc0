//! Faults on user requests to a client's service: think time, overlap and cancellation. Plans call
//! such a request `ask`.

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use super::triggers::{Sends, TriggerEvent};
use crate::harness::sim::{
    Node,
    outcome::trace::Step,
    plan::{Action, Point},
};

/// The faults that apply to one user request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestFaults {
    /// How long the user waits before sending it: `delay request of ask`.
    pub(crate) think_time: Duration,
    /// How long after its start the client's next request begins, even if it has not finished:
    /// `overlap ask`.
    pub(crate) overlap: Option<Duration>,
    /// The suspension at which it is dropped, counted from 0: `cancel ask`.
    cancel_at: Option<u32>,
    /// How long after its start it is dropped: `cancel ask … after`.
    cancel_after: Option<Duration>,
}

impl Node {
    /// Fires the triggers for the client's next request, and returns the faults that apply to it.
    pub(crate) fn next_request(&self) -> RequestFaults {
        let ttl = self.world.settings.ttl;
        let mut state = self.world.state();
        let event = TriggerEvent::Point(&Point::Ask, Sends::UserRequest);

        let mut faults = RequestFaults::default();
        for what in self.world.fire_triggers(&mut state, event, self.client) {
            match what {
                Action::Think(span) => faults.think_time += span.of(ttl),
                Action::Overlap(span) => faults.overlap = Some(span.of(ttl)),
                Action::Cancel(None) => {
                    // Most requests are suspended only a few times.
                    let bound = if state.chooser.below(3) == 2 { 24 } else { 6 };
                    faults.cancel_at = Some(state.chooser.below(bound));
                }
                Action::Cancel(Some(span)) => faults.cancel_after = Some(span.of(ttl)),
                _ => {}
            }
        }
        faults
    }

    /// Runs request `number`. Returns `None` if a fault cancels it, as a web server drops the
    /// handler of a caller who has disconnected.
    pub(crate) async fn serve<F: Future + Send>(
        &self,
        number: usize,
        faults: RequestFaults,
        request: F,
    ) -> Option<F::Output> {
        self.world.state().last_request = self.world.now();
        self.world.state().callers.open_requests.insert(number);

        let mut request = pin!(request);
        let mut suspensions = 0;
        let mut timeout = faults.cancel_after.map(|after| Box::pin(self.runtime.sleep(after)));
        let response = poll_fn(|context| {
            // Attribute the lock calls made during this poll to the request.
            self.world.state().waits.request = Some(number);
            let poll = request.as_mut().poll(context);
            self.world.state().waits.request = None;

            let has_timed_out =
                timeout.as_mut().is_some_and(|timer| timer.as_mut().poll(context).is_ready());
            if poll.is_pending() && (has_timed_out || faults.cancel_at == Some(suspensions)) {
                self.world.trace(Step::RequestDropped { client: self.client, request: number });
                return Poll::Ready(None);
            }

            suspensions = suspensions.saturating_add(1);
            poll.map(Some)
        })
        .await;

        self.world.state().callers.open_requests.remove(&number);
        response
    }
}

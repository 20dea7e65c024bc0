//! How plans change the requests of users to a client's service.

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use super::{
    Node,
    armed::{Occasion, Sends},
    plan::{Point, What},
    trace::Step,
};

/// What the plan says about one request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Asking {
    /// How long the user thinks first: `delay request of ask`.
    pub(crate) thinks: Duration,
    /// How long after this request the client's next one begins, even if this one has no answer
    /// yet: `overlap ask`.
    pub(crate) overlap: Option<Duration>,
    /// At which of its suspensions the request is dropped, from 0: `cancel ask`.
    cancel_at: Option<u32>,
    /// How long after its beginning the request is dropped: `cancel ask … after`.
    cancel_after: Option<Duration>,
}

impl Node {
    /// Carries out the faults that wait for the client's next request.
    pub(crate) fn next_request(&self) -> Asking {
        let (mut asking, ttl) = (Asking::default(), self.world.settings.ttl);
        let mut state = self.world.state();
        let occasion = Occasion::Point(&Point::Ask, Sends::ToTheService);
        for what in self.world.occur(&mut state, occasion, self.client) {
            match what {
                What::Think(span) => asking.thinks += span.of(ttl),
                What::Overlap(span) => asking.overlap = Some(span.of(ttl)),
                What::Cancel(None) => {
                    // Most requests are suspended only a few times.
                    let most = if state.chooser.below(3) == 2 { 24 } else { 6 };
                    asking.cancel_at = Some(state.chooser.below(most));
                }
                What::Cancel(Some(span)) => asking.cancel_after = Some(span.of(ttl)),
                _ => {}
            }
        }
        asking
    }

    /// Runs the request of this number. `None` if it was dropped, as a web server drops the
    /// handler of a caller who hung up.
    pub(crate) async fn serve<F: Future + Send>(
        &self,
        number: usize,
        asking: Asking,
        request: F,
    ) -> Option<F::Output> {
        self.world.state().last_request = self.world.now();

        let mut request = pin!(request);
        let mut suspended = 0;
        let mut timeout = asking.cancel_after.map(|after| Box::pin(self.runtime.sleep(after)));
        poll_fn(|context| {
            self.world.state().waits.request = Some(number);
            let poll = request.as_mut().poll(context);
            self.world.state().waits.request = None;
            let is_late = timeout.as_mut().is_some_and(|it| it.as_mut().poll(context).is_ready());
            if poll.is_pending() && (is_late || asking.cancel_at == Some(suspended)) {
                self.world.step(Step::HangsUp { client: self.client });
                return Poll::Ready(None);
            }
            suspended = suspended.saturating_add(1);
            poll.map(Some)
        })
        .await
    }
}

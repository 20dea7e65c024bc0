//! Accesses to a store, which holds the data that the locks protect.
//!
//! The store executes every request that reaches it, even if the client has crashed or lost its
//! lease since sending it.

use std::{
    future,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
    time::Duration,
};

use futures::channel::oneshot;

use super::progress::Progress;
use crate::{
    execute::panic_words,
    harness::sim::{
        Finding, Node,
        faults::{
            messages::Delivery,
            triggers::{Sends, TriggerEvent},
        },
        outcome::{
            accesses::Ending,
            trace::{CallSite, Content, Origin, Step},
        },
        plan::{Action, Change, Leg, Point},
        world::{DelayedAccess, Event, UnsentAccess},
    },
};

/// How faults change the request or the reply of an access.
fn delivery_of(leg: Leg, changes: &[(Leg, Change)], ttl: Duration) -> Delivery {
    Delivery::of(changes.iter().filter(|(target, _)| *target == leg).map(|(_, change)| change), ttl)
}

/// How the two messages of an access are delivered.
struct RoundTrip {
    request: Delivery,
    reply: Delivery,
    /// Whether a `while sending` fault was injected.
    has_send_fault: bool,
}

impl Node {
    /// Passes the [point](Self::point) `name`, has the store run `work`, and returns its result.
    /// `work` also returns a rendering of the data for the trace.
    ///
    /// If the future is dropped at the point, nothing is sent. If it is dropped later, `work` still
    /// runs.
    pub(crate) async fn access<R: Send + 'static>(
        &self,
        name: &str,
        code: CallSite,
        work: impl FnOnce() -> (R, Option<String>) + Send + 'static,
    ) -> R {
        match self.round_trip(name, code, Sends::ReliableAccess, work).await {
            Some(response) => response,
            // Plans can delay the messages of this access, but not lose them.
            None => future::pending().await,
        }
    }

    /// Like [`access`](Self::access), but either message can be lost. It then returns `None` after
    /// the operation timeout.
    pub(crate) async fn try_access<R: Send + 'static>(
        &self,
        name: &str,
        code: CallSite,
        work: impl FnOnce() -> (R, Option<String>) + Send + 'static,
    ) -> Option<R> {
        self.round_trip(name, code, Sends::FallibleAccess, work).await
    }

    /// Like [`access`](Self::access), but returns as soon as `work` has run. The caller must apply
    /// the returned response delay.
    pub(crate) async fn request<R: Send + 'static>(
        &self,
        name: &str,
        code: CallSite,
        content: Content,
        work: impl FnOnce() -> (R, Option<String>) + Send + 'static,
    ) -> (R, Duration) {
        let progress = Progress::begin(self, name, Origin::here(code, content));
        let RoundTrip { request, reply, has_send_fault } =
            self.prepare(&progress, Sends::ReliableAccess).await;

        let response = self.deliver(&progress, request.delay, has_send_fault, work).await;
        progress.end(Ending::Answered);
        (response, reply.delay)
    }

    async fn round_trip<R: Send + 'static>(
        &self,
        name: &str,
        code: CallSite,
        sends: Sends,
        work: impl FnOnce() -> (R, Option<String>) + Send + 'static,
    ) -> Option<R> {
        let mut progress = Progress::begin(self, name, Origin::here(code, Content::Unknown));
        let RoundTrip { request, reply, has_send_fault } = self.prepare(&progress, sends).await;
        let timeout = self.world.settings.op_timeout();
        if request.lost {
            self.runtime.sleep(timeout).await;
            progress.end(Ending::Failed);
            return None;
        }

        progress.is_awaiting_response = true;
        let response = self.deliver(&progress, request.delay, has_send_fault, work).await;

        if reply.lost {
            self.runtime.sleep(timeout).await;
            self.world.trace(Step::AccessResponseLost { client: self.client, name: name.into() });
        } else if !reply.delay.is_zero() {
            self.runtime.sleep(reply.delay).await;
        }

        progress.end(if reply.lost { Ending::Failed } else { Ending::Answered });
        (!reply.lost).then_some(response)
    }

    /// Passes the point, injects its faults, and decides how both messages are delivered.
    async fn prepare(&self, progress: &Progress<'_>, sends: Sends) -> RoundTrip {
        let name = &*progress.name;
        let changes = self.arrive_at(name, sends);
        let ttl = self.world.settings.ttl;

        let latency = {
            let mut state = self.world.state();
            let event = TriggerEvent::Point(&Point::EveryAccess, Sends::ReliableAccess);
            for what in self.world.fire_triggers(&mut state, event, self.client) {
                if let Action::Latency(span) = what {
                    state.store_latency += span.of(ttl);
                }
            }
            let max = state.store_latency;
            state.random_latency(max)
        };

        // After a `while sending` fault, the request must leave in this poll so that nothing can
        // cancel it.
        let has_send_fault = self.inject_send_faults(name);
        progress.update(|record, now| record.prepared = now);
        if !has_send_fault {
            self.yield_now().await;
        }

        let [request, mut reply] =
            [Leg::Request, Leg::Reply].map(|leg| delivery_of(leg, &changes, ttl));
        reply.delay += latency;
        let held = progress.leases();
        progress.update(|record, now| {
            record.held = held;
            record.sent = Some(now);
            record.is_request_lost = request.lost;
            record.is_reply_lost = reply.lost;
        });
        RoundTrip { request, reply, has_send_fault }
    }

    /// Injects the `while sending` faults of this access. Returns whether there were any.
    fn inject_send_faults(&self, name: &str) -> bool {
        let mut state = self.world.state();
        let notes_before = state.fault_notes.len();
        if state.is_alive(self.client, self.life) {
            let point = Point::Sending(name.to_owned());
            let event = TriggerEvent::Point(&point, Sends::Nothing);
            let _actions = self.world.fire_triggers(&mut state, event, self.client);
        }
        state.fault_notes.len() > notes_before
    }

    /// Has the store run `work` after `delay`, and traces it with the leases on which it relied
    /// when it was sent.
    async fn deliver<R: Send + 'static>(
        &self,
        progress: &Progress<'_>,
        delay: Duration,
        has_send_fault: bool,
        work: impl FnOnce() -> (R, Option<String>) + Send + 'static,
    ) -> R {
        let world = Arc::clone(&self.world);
        let client = self.client;
        let name = Arc::clone(&progress.name);
        let origin = progress.origin.clone();
        let index = progress.index;
        let held = progress.leases();
        let shared = world.state().leases.shared_mode(&held);

        let traced_work = move || {
            // An access that fails an assertion is the one that a report must show.
            let outcome = catch_unwind(AssertUnwindSafe(work));
            let panicked = outcome.is_err();
            let shows =
                outcome.as_ref().ok().and_then(|(_, shows)| shows.as_deref().map(Arc::from));

            let now = world.now();
            let mut state = world.state();
            let ended = held.iter().copied().rfind(|lease| !state.is_live(*lease, now));
            let lease = ended.or_else(|| held.last().copied());
            let live = lease.is_some() && ended.is_none();
            let executed = state.trace.tick(now.as_nanos());
            if let Some(record) = index.and_then(|index| state.trace.access_mut(index)) {
                record.executed = Some(executed);
            }

            let step =
                Step::Access { client, name, origin, held, shared, lease, live, shows, panicked };
            state.trace.add(now.as_nanos(), step);
            drop(state);

            outcome.map_or_else(|panic| resume_unwind(panic), |(response, _)| response)
        };

        if delay.is_zero() && !has_send_fault {
            // This runs in the service's task, so record a panic before the service can catch it.
            catch_unwind(AssertUnwindSafe(traced_work)).unwrap_or_else(|panic| {
                let message = panic_words(&*panic);
                self.world.state().store_panic.get_or_insert(Finding::Panicked { client, message });
                resume_unwind(panic)
            })
        } else {
            self.send(&progress.name, delay, has_send_fault, traced_work).await
        }
    }

    /// Schedules `work` as an event after `delay`, and waits for its result.
    async fn send<R: Send + 'static>(
        &self,
        name: &str,
        delay: Duration,
        has_send_fault: bool,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> R {
        let (sender, receiver) = oneshot::channel();
        // Sending fails if the caller has dropped the access, which is fine.
        let work = Box::new(move || drop(sender.send(work())));
        let access = DelayedAccess { client: self.client, name: name.into(), work };

        {
            let mut state = self.world.state();
            match state.client_host(self.client).filter(|host| has_send_fault && host.pauses > 0) {
                Some(host) => host.unsent.push(UnsentAccess { delay, access }),
                None => {
                    state.events.schedule(self.world.now() + delay, Event::DelayedAccess(access));
                }
            }
        }

        match receiver.await {
            Ok(response) => response,
            // The store panicked: the run has failed.
            Err(_) => future::pending().await,
        }
    }
}

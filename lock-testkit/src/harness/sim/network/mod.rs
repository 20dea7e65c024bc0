//! The network between the clients and the built-in lock server. Each connection is FIFO, unless a
//! fault reorders it.

mod call;
pub(super) mod message;

use std::{sync::Arc, time::Duration};

use futures::channel::oneshot;
use leasehold::{LeaseId, Release, Timestamp, backend::RevocationListener};

use self::{call::Call, message::Reply};
use super::{
    faults::{messages::Delivery, triggers::TriggerEvent},
    outcome::{
        summary::{CallOutcome, RequestSummary},
        trace::{Parting, Step},
    },
    plan::{Action, Change, Leg, RedisFault},
    server::deployment::Injection,
    world::{Command, Envelope, Event, GrantRecord, PendingCall, State, World},
};
use crate::call::{Request, Response};

/// The faults on the two messages of a call.
#[derive(Default)]
struct CallFaults {
    request: Vec<Change>,
    reply: Vec<Change>,
}

impl World {
    /// Sends a client's request. `max_wait` is how long the client waits for a key.
    pub(super) fn send(
        self: &Arc<Self>,
        client: u32,
        life: u32,
        request: Request,
        max_wait: Duration,
    ) -> Call {
        let mut state = self.state();
        state.last_call += 1;
        let number = state.last_call;
        let (reply_to, reply) = oneshot::channel();
        let waits = request.waits();
        let call =
            Call { world: Arc::clone(self), number, client, life, waits, reply, done: false };
        if !state.is_alive(client, life) {
            return call;
        }

        let about = self.record_request(&mut state, (client, life), number, &request, max_wait);
        let released_lease = request.released_lease();
        // If no deadline ends the wait within the run, the client must notice by itself that a
        // message was lost.
        let phases = self.settings.phases();
        let loss_timeout =
            (max_wait > phases.stormy + phases.calm).then(|| self.settings.op_timeout());
        state.calls.insert(
            number,
            PendingCall { client, about, reply_to, lost: false, released_lease, loss_timeout },
        );

        let faults = self.inject_call_faults(&mut state, client, &request);
        let envelope = Envelope {
            call: number,
            client,
            life,
            request,
            max_wait,
            reply_faults: faults.reply,
            epoch: state.server.epoch,
            is_duplicate: false,
            caller: state.current_caller(),
        };
        self.transmit(&mut state, envelope, &faults.request);
        call
    }

    /// Records that a client sends the request with the number `call`.
    pub(super) fn record_request(
        &self,
        state: &mut State,
        (client, life): (u32, u32),
        call: u64,
        request: &Request,
        max_wait: Duration,
    ) -> Arc<RequestSummary> {
        let operation = request.operation();
        let now = self.now();
        let about = Arc::new(RequestSummary::of(request, max_wait));
        let caller = state.current_caller();
        let step = Step::Sends { client, call, operation, about: Arc::clone(&about), caller };
        state.trace.add(now.as_nanos(), step);

        if let Some(acquire) = request.acquire_request() {
            let ttls = state.server.shortest_ttl.into_iter().chain([acquire.ttl().get()]);
            state.server.shortest_ttl = ttls.min();
            state.server.longest_ttl = state.server.longest_ttl.max(acquire.ttl().get());
            state.waits.record_request(client, acquire, now);
            if !about.is_for_mark {
                state.record_locker((client, life, caller));
            }
        }
        if let Some(id) = request.released_lease() {
            let is_detach = matches!(request, Request::Detach(_));
            let how = if is_detach { Parting::Detaches } else { Parting::Releases };
            state.forget_wait(id, now);
            state.record_parting(client, id, how, now);
            state.record_release(id, how, now);
        }
        about
    }

    /// Injects the faults that a real backend's request triggers. Its messages travel over the
    /// deployment's network, so message faults are passed on to that.
    pub(super) fn inject_into_connection(&self, state: &mut State, client: u32, request: &Request) {
        let faults = self.inject_call_faults(state, client, request);
        for (leg, changes) in [(Leg::Request, faults.request), (Leg::Reply, faults.reply)] {
            for change in changes {
                // A message fault is never healed, so it needs no real number.
                let injection = Injection {
                    number: usize::MAX,
                    fault: RedisFault::Message(leg, change),
                    duration: Duration::ZERO,
                    holder: Some(client),
                };
                state.commands.push_back(Command::Inject(injection));
            }
        }
    }

    /// Injects the faults that this request triggers, and returns the message faults of the plan
    /// and the storm.
    fn inject_call_faults(&self, state: &mut State, client: u32, request: &Request) -> CallFaults {
        let actions = self.fire_triggers(state, TriggerEvent::Message(request.operation()), client);

        let mut faults = CallFaults::default();
        for (leg, change) in actions.iter().filter_map(Action::change) {
            match leg {
                Leg::Request => faults.request.push(change),
                Leg::Reply => faults.reply.push(change),
            }
        }

        if state.stormy {
            for (leg, changes) in
                [(Leg::Request, &mut faults.request), (Leg::Reply, &mut faults.reply)]
            {
                if let Some(change) = self.settings.storm.change(&mut state.chooser) {
                    state.trace.add(self.now().as_nanos(), Step::Storm { client, leg, change });
                    changes.push(change);
                }
            }
        }
        faults
    }

    /// Schedules the arrival of a request and of its duplicate, or records its loss.
    fn transmit(&self, state: &mut State, envelope: Envelope, changes: &[Change]) {
        let now = self.now();
        let Envelope { client, call, .. } = envelope;
        let at = now + state.random_latency(self.settings.latency);
        let Some(host) = state.client_host(client) else { return };

        let is_partitioned = host.partitions > 0;
        let mut delivery = Delivery::of(changes, self.settings.ttl);
        delivery.lost |= is_partitioned;
        let at = delivery.arrival(at, &mut host.last_request);

        if let Some(later) = delivery.duplicate_after.filter(|_| !is_partitioned) {
            let duplicate = Envelope { is_duplicate: true, ..envelope.clone() };
            state.events.schedule(at + later, Event::RequestArrives(duplicate));
        }
        if delivery.lost {
            state.lose_message(now.as_nanos(), call);
        } else {
            state.events.schedule(at, Event::RequestArrives(envelope));
        }
    }

    /// Sends the server's reply. `requested_at` is the true instant at which the request reached
    /// the server.
    pub(super) fn send_reply(
        &self,
        envelope: &Envelope,
        requested_at: Timestamp,
        mut reply: Reply,
    ) {
        let now = self.now();
        let mut state = self.state();
        state.record_response(envelope, requested_at, &mut reply, now);
        state.trace.add(now.as_nanos(), Step::Responds { call: envelope.call });

        let at = now + state.random_latency(self.settings.latency);
        let Some(host) = state.client_host(envelope.client) else { return };
        // A duplicated reply is not sent: the client would ignore it.
        let mut delivery = Delivery::of(&envelope.reply_faults, self.settings.ttl);
        delivery.lost |= host.partitions > 0;
        let at = delivery.arrival(at, &mut host.last_reply);

        if delivery.lost {
            state.lose_message(now.as_nanos(), envelope.call);
        } else {
            let Envelope { client, call, .. } = *envelope;
            state.events.schedule(at, Event::ReplyArrives { client, call, reply });
        }
    }

    /// Delivers a reply to the client.
    pub(super) fn receive_reply(&self, client: u32, call: u64, reply: Reply) {
        let now = self.now().as_nanos();
        let mut state = self.state();
        if state.client_host(client).is_none_or(|host| host.partitions > 0) {
            state.lose_message(now, call);
            return;
        }

        let Some(pending) = state.calls.remove(&call) else { return };
        self.record_reply(&mut state, client, call, pending.about, &reply);
        drop(state);

        // A caller that dropped its call receives nothing.
        let _caller_gone = pending.reply_to.send(Some(reply));
    }

    /// Records that a client receives a reply, and injects the faults that a grant triggers.
    pub(super) fn record_reply(
        &self,
        state: &mut State,
        client: u32,
        call: u64,
        about: Arc<RequestSummary>,
        reply: &Reply,
    ) {
        let token = reply.token();
        let step = Step::Receives { client, call, about, outcome: CallOutcome::of(reply) };
        state.trace.add(self.now().as_nanos(), step);

        if token.is_some() {
            state.last_granted = Some(client);
            let _actions = self.fire_triggers(state, TriggerEvent::Grant, client);
            self.maybe_pause(state, client, format_args!("after its grant"));
        }

        for claim in state.claims.take_ended(client) {
            state.events.schedule(self.now(), Event::CheckClaim(claim));
        }
    }

    /// Records that a caller dropped its call. If the call waited for a key, the server is
    /// notified.
    pub(super) fn cancel_call(&self, call: u64, client: u32, life: u32, waits: bool) {
        let now = self.now();
        let mut state = self.state();
        let dropped = state.calls.remove(&call);
        if let Some(pending) = &dropped {
            state.lost_releases.extend(pending.released_lease);
            let about = Arc::clone(&pending.about);
            state.trace.add(now.as_nanos(), Step::GivesUp { client, call, about });
        }

        if waits && dropped.is_some() && state.is_alive(client, life) {
            let at = now + state.random_latency(self.settings.latency);
            let epoch = state.server.epoch;
            if let Some(host) = state.client_host(client).filter(|host| host.partitions == 0) {
                let at = at.max(host.last_request);
                host.last_request = at;
                state.events.schedule(at, Event::CallCancelled { client, call, epoch });
            }
        }

        drop(state);
        drop(dropped);
    }

    /// Fails the calls that match `predicate`, as if their connection broke.
    pub(super) fn break_calls(&self, predicate: impl Fn(u64, &PendingCall) -> bool) {
        let now = self.now().as_nanos();
        let mut state = self.state();
        let broken = state.calls.iter().filter(|(call, pending)| predicate(**call, pending));
        let broken: Vec<_> = broken.map(|(call, _)| *call).collect();

        let mut failed = Vec::new();
        for call in broken {
            if let Some(pending) = state.calls.remove(&call) {
                state.lost_releases.extend(pending.released_lease);
                state.trace.add(now, Step::Broken { call });
                failed.push(pending);
            }
        }
        drop(state);

        for pending in failed {
            let _caller_gone = pending.reply_to.send(None);
        }
    }
}

impl State {
    /// Records the grants and lease changes in a response. Adds to `reply` what reports say about
    /// a rejection.
    pub(super) fn record_response(
        &mut self,
        envelope: &Envelope,
        requested_at: Timestamp,
        reply: &mut Reply,
        now: Timestamp,
    ) {
        if let (Some(token), Some(acquire)) = (reply.token(), envelope.request.acquire_request()) {
            let Envelope { client, life, is_duplicate, caller, .. } = *envelope;
            let in_task = caller.is_task();
            let grant =
                GrantRecord { requested_at, client, life, id: acquire.id(), is_duplicate, in_task };
            for key in acquire.keys() {
                self.grants.entry((key.clone(), token)).or_insert(grant);
            }
        }

        self.update_leases(envelope, reply, now);

        if reply.grant().is_none()
            && let Some(request) = envelope.request.acquire_request()
        {
            reply.holders = self.holders_of(request.keys(), now);
        }
        if let (Request::Release { id, .. }, Ok(Response::Release(Release::NotHeld))) =
            (&envelope.request, &reply.response)
        {
            reply.has_no_known_grant = self.grants.values().all(|grant| grant.id != *id);
        }
    }

    /// Whether this process of the client is still running.
    pub(super) fn is_alive(&mut self, client: u32, life: u32) -> bool {
        self.client_host(client).is_some_and(|host| host.is_up && host.life == life)
    }

    /// Records that a message of this call is lost.
    pub(super) fn lose_message(&mut self, now: u64, call: u64) {
        self.trace.add(now, Step::Lost { call });
        let Some(pending) = self.calls.get_mut(&call) else { return };
        pending.lost = true;
        self.lost_releases.extend(pending.released_lease);
        let PendingCall { client, loss_timeout, .. } = *pending;

        // A partition needs no timer, because its end fails every call that lost a message.
        let is_partitioned = self.client_host(client).is_none_or(|host| host.partitions > 0);
        if let Some(after) = loss_timeout.filter(|_| !is_partitioned) {
            self.events.schedule(Timestamp::from_nanos(now) + after, Event::LossDetected { call });
        }
    }
}

/// Notifies every client of a revocation, over the network.
#[derive(Debug)]
pub(super) struct RevocationBroadcast(pub(super) std::sync::Weak<World>);

impl RevocationListener for RevocationBroadcast {
    fn revoked(&self, id: LeaseId) {
        let Some(world) = self.0.upgrade() else { return };
        let now = world.now();
        let mut state = world.state();
        state.claims.revoked.insert(id, now);

        for client in (1..).take(state.client_hosts.len()) {
            let at = now + state.random_latency(world.settings.latency);
            let Some(host) = state.client_host(client).filter(|host| host.partitions == 0) else {
                continue;
            };
            let at = at.max(host.last_reply);
            host.last_reply = at;
            state.events.schedule(at, Event::Revoked { client, id });
        }
    }

    /// Does nothing. A listener expects the instant of a step on its own clock, which the simulated
    /// server does not know.
    fn clock_stepped(&self, _by: Duration, _seen: Timestamp) {}
}

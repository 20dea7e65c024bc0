//! The network. It delivers messages in order on each connection, unless a fault changes that.

use std::{sync::Arc, time::Duration};

use futures::channel::oneshot;
use leasehold::{LeaseId, Timestamp, backend::RevocationListener};

use super::{
    armed::Occasion,
    call::Call,
    deployment::Strike,
    exchange::{About, Said},
    message::Reply,
    plan::{Change, Leg, RedisFault, What},
    trace::Step,
    way::Way,
    world::{Event, GrantNote, Letter, Open, Order, State, World},
};
use crate::call::Request;

impl World {
    /// Sends a request of a client; `within` is how long the client waits for a key.
    pub(super) fn send(
        self: &Arc<Self>,
        client: u32,
        life: u32,
        ask: Request,
        within: Duration,
    ) -> Call {
        let mut state = self.state();
        state.next_call += 1;
        let number = state.next_call;
        let (answer, reply) = oneshot::channel();
        let waits = ask.waits();
        let call =
            Call { world: Arc::clone(self), number, client, life, waits, reply, done: false };
        if !state.lives(client, life) {
            return call;
        }
        let about = self.note_request(&mut state, client, number, &ask, within);
        let ends = ask.gives_back();
        // If no deadline ends the wait within the run, the client must notice by itself that a
        // message was lost.
        let (horizon, calm) = self.settings.phases();
        let notices_after = (within > horizon + calm).then(|| self.settings.op_timeout());
        state
            .calls
            .insert(number, Open { client, about, answer, lost: false, ends, notices_after });
        let (request, reply) = self.strike_call(&mut state, client, &ask);
        let (epoch, in_task) = (state.host.epoch, tokio::task::try_id().is_some());
        let letter =
            Letter { call: number, client, life, ask, within, reply, epoch, copy: false, in_task };
        self.post(&mut state, letter, &request);
        call
    }

    /// Records that a client sends the request with the number `call`.
    pub(super) fn note_request(
        &self,
        state: &mut State,
        client: u32,
        call: u64,
        ask: &Request,
        within: Duration,
    ) -> Arc<About> {
        let operation = ask.operation();
        let now = self.now();
        let about = Arc::new(About::of(ask, within));
        let sends = Step::Sends { client, call, operation, about: Arc::clone(&about) };
        state.trace.add(now.as_nanos(), sends);
        if let Some(request) = ask.acquire_request() {
            let asked = state.host.shortest_ttl.into_iter().chain([request.ttl().get()]);
            state.host.shortest_ttl = asked.min();
            state.host.longest_ttl = state.host.longest_ttl.max(request.ttl().get());
            state.waits.asks(client, request, now);
        }
        if let Some(id) = ask.gives_back() {
            state.forget_wait(id, now);
            state.give_back(id, now);
        }
        about
    }

    /// As [`strike_call`](Self::strike_call) for a real backend, whose messages travel on TCP.
    pub(super) fn strike_connection(&self, state: &mut State, client: u32, ask: &Request) {
        let (there, back) = self.strike_call(state, client, ask);
        for (leg, changes) in [(Leg::Request, there), (Leg::Reply, back)] {
            for change in changes {
                let (fault, holder) = (RedisFault::Message(leg, change), Some(client));
                let strike = Strike { number: usize::MAX, fault, lasts: Duration::ZERO, holder };
                state.orders.push_back(Order::Strike(strike));
            }
        }
    }

    /// Carries out the faults that wait for this request. Returns the changes to the request, and
    /// those to its reply.
    fn strike_call(
        &self,
        state: &mut State,
        client: u32,
        ask: &Request,
    ) -> (Vec<Change>, Vec<Change>) {
        let faults = self.occur(state, Occasion::Message(ask.operation()), client);
        let (mut there, mut back) = (Vec::new(), Vec::new());
        for (leg, change) in faults.iter().filter_map(What::change) {
            match leg {
                Leg::Request => there.push(change),
                Leg::Reply => back.push(change),
            }
        }
        if state.stormy {
            for (leg, changes) in [(Leg::Request, &mut there), (Leg::Reply, &mut back)] {
                if let Some(change) = self.settings.storm.change(&mut state.chooser) {
                    state.trace.add(self.now().as_nanos(), Step::Storm { client, leg, change });
                    changes.push(change);
                }
            }
        }
        (there, back)
    }

    /// Sends a request that faults change in this way.
    fn post(&self, state: &mut State, letter: Letter, changes: &[Change]) {
        let now = self.now();
        let (client, call) = (letter.client, letter.call);
        let at = now + state.latency(self.settings.latency);
        let Some(link) = state.link(client) else { return };
        let cut = link.cuts > 0;
        let mut way = Way::of(changes, self.settings.ttl);
        way.lost |= cut;
        let at = way.arrival(at, &mut link.last_request);
        if let Some(later) = way.again.filter(|_| !cut) {
            let copy = Letter { copy: true, ..letter.clone() };
            state.events.put(at + later, Event::Arrive(copy));
        }
        if way.lost {
            state.lose(now.as_nanos(), call);
        } else {
            state.events.put(at, Event::Arrive(letter));
        }
    }

    /// Sends the server's answer back. `asked_at` is the true instant at which the request reached
    /// the server.
    pub(super) fn answer(&self, letter: &Letter, asked_at: Timestamp, mut reply: Reply) {
        let now = self.now();
        let mut state = self.state();
        state.note_answer(letter, asked_at, &mut reply, now);
        state.trace.add(now.as_nanos(), Step::Answers { call: letter.call });
        let at = now + state.latency(self.settings.latency);
        let Some(link) = state.link(letter.client) else { return };
        // A duplicated reply is not sent: the client would ignore it.
        let mut way = Way::of(&letter.reply, self.settings.ttl);
        way.lost |= link.cuts > 0;
        let at = way.arrival(at, &mut link.last_reply);
        if way.lost {
            state.lose(now.as_nanos(), letter.call);
        } else {
            let (client, call) = (letter.client, letter.call);
            state.events.put(at, Event::Hear { client, call, reply });
        }
    }

    /// Delivers a reply to the client.
    pub(super) fn hear(&self, client: u32, call: u64, reply: Reply) {
        let now = self.now().as_nanos();
        let mut state = self.state();
        if state.link(client).is_none_or(|link| link.cuts > 0) {
            state.lose(now, call);
            return;
        }
        let Some(open) = state.calls.remove(&call) else { return };
        self.note_heard(&mut state, client, call, open.about, &reply);
        drop(state);
        // A caller that dropped its call receives nothing.
        let _unheard = open.answer.send(Some(reply));
    }

    /// Records that a client receives a reply, and carries out the faults that wait for a grant.
    pub(super) fn note_heard(
        &self,
        state: &mut State,
        client: u32,
        call: u64,
        about: Arc<About>,
        reply: &Reply,
    ) {
        let token = reply.token();
        let step = Step::Hears { client, call, about, said: Said::of(reply) };
        state.trace.add(self.now().as_nanos(), step);
        if token.is_some() {
            state.last_granted = Some(client);
            let _no_message = self.occur(state, Occasion::Grant, client);
            self.storm(state, client, format_args!("after its grant"));
        }
        for claim in state.claims.take_ended(client) {
            state.events.put(self.now(), Event::Claim(claim));
        }
    }

    /// Records that a caller dropped its call. If the call waited for a key, the server is
    /// notified.
    pub(super) fn hang_up(&self, call: u64, client: u32, life: u32, waits: bool) {
        let now = self.now();
        let mut state = self.state();
        let dropped = state.calls.remove(&call);
        if let Some(open) = &dropped {
            state.lost_releases.extend(open.ends);
            let about = Arc::clone(&open.about);
            state.trace.add(now.as_nanos(), Step::GivesUp { client, call, about });
        }
        if waits && dropped.is_some() && state.lives(client, life) {
            let at = now + state.latency(self.settings.latency);
            let epoch = state.host.epoch;
            if let Some(link) = state.link(client).filter(|link| link.cuts == 0) {
                let at = at.max(link.last_request);
                link.last_request = at;
                state.events.put(at, Event::Gone { client, call, epoch });
            }
        }
        drop(state);
        drop(dropped);
    }

    /// Fails these calls as if their connection broke.
    pub(super) fn break_calls(&self, which: impl Fn(u64, &Open) -> bool) {
        let now = self.now().as_nanos();
        let mut state = self.state();
        let broken = state.calls.iter().filter(|(call, open)| which(**call, open));
        let broken: Vec<_> = broken.map(|(call, _)| *call).collect();
        let mut failed = Vec::new();
        for call in broken {
            if let Some(open) = state.calls.remove(&call) {
                state.lost_releases.extend(open.ends);
                state.trace.add(now, Step::Broken { call });
                failed.push(open);
            }
        }
        drop(state);
        for open in failed {
            let _unheard = open.answer.send(None);
        }
    }
}

impl State {
    /// Records what the server's answer says of its leases.
    pub(super) fn note_answer(
        &mut self,
        letter: &Letter,
        asked_at: Timestamp,
        reply: &mut Reply,
        now: Timestamp,
    ) {
        if let (Some(token), Some(asked)) = (reply.token(), letter.ask.acquire_request()) {
            let (client, life, id) = (letter.client, letter.life, asked.id());
            let (copy, in_task) = (letter.copy, letter.in_task);
            let note = GrantNote { asked: asked_at, client, life, id, copy, in_task };
            for key in asked.keys() {
                self.grants.entry((key.clone(), token)).or_insert(note);
            }
        }
        self.record_answer(letter, reply, now);
        if reply.grant().is_none()
            && let Some(request) = letter.ask.acquire_request()
        {
            reply.holders = self.holders_of(request.keys(), now);
        }
    }

    /// Whether the client is up, and has not crashed since this life began.
    pub(super) fn lives(&mut self, client: u32, life: u32) -> bool {
        self.link(client).is_some_and(|link| link.up && link.life == life)
    }

    /// Records that a message of this call is lost.
    pub(super) fn lose(&mut self, now: u64, call: u64) {
        self.trace.add(now, Step::Lost { call });
        let Some(open) = self.calls.get_mut(&call) else { return };
        open.lost = true;
        self.lost_releases.extend(open.ends);
        let (client, notices_after) = (open.client, open.notices_after);
        // The end of a partition breaks every call that lost a message in it.
        let cut = self.link(client).is_none_or(|link| link.cuts > 0);
        if let Some(after) = notices_after.filter(|_| !cut) {
            self.events.put(Timestamp::from_nanos(now) + after, Event::Missed { call });
        }
    }
}

/// Notifies every client of a revocation, over the network.
#[derive(Debug)]
pub(super) struct Push(pub(super) std::sync::Weak<World>);

impl RevocationListener for Push {
    fn revoked(&self, id: LeaseId) {
        let Some(world) = self.0.upgrade() else { return };
        let now = world.now();
        let mut state = world.state();
        let keys: Vec<_> = state
            .grants
            .iter()
            .filter(|(_, note)| note.id == id)
            .map(|((key, _), _)| key.clone())
            .collect();
        for key in keys {
            state.claims.revoked.insert(key, now);
        }
        for client in (1..).take(state.links.len()) {
            let at = now + state.latency(world.settings.latency);
            let Some(link) = state.link(client).filter(|link| link.cuts == 0) else { continue };
            let at = at.max(link.last_reply);
            link.last_reply = at;
            state.events.put(at, Event::Revoked { client, id });
        }
    }
    /// Does nothing. A listener expects the instant of a step on its own clock, which the simulated
    /// server does not know.
    fn clock_stepped(&self, _by: Duration, _seen: Timestamp) {}
}

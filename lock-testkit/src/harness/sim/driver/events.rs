//! Dispatches the events of the queue: message deliveries, and the start and end of faults.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use leasehold::Clock as _;

use super::{Driver, Handler};
use crate::{
    execute::panic_words,
    harness::sim::{
        network::message::Reply,
        outcome::{
            Finding,
            trace::{Parting, Step},
        },
        world::{ActiveFault, DelayedAccess, Envelope, Event, SERVER},
    },
};

impl Driver<'_> {
    pub(super) fn handle_event(&mut self, event: Event) {
        match event {
            Event::Start(client) => self.start_client(client),
            Event::RequestArrives(envelope) => self.receive_request(envelope),
            Event::ReplyArrives { client, call, reply } => {
                self.world.receive_reply(client, call, reply);
            }
            Event::CallCancelled { client, call, epoch } => {
                if self.reaches_server(client, epoch) {
                    self.cancel_handlers(|handler| {
                        handler.client == client && handler.call == call
                    });
                }
            }
            Event::ConnectionClosed { client, last_call, epoch } => {
                if self.reaches_server(client, epoch) {
                    self.cancel_handlers(|handler| {
                        handler.client == client && handler.call <= last_call
                    });
                }
            }
            Event::LossDetected { call } => self.world.break_calls(|lost, _| lost == call),
            Event::Revoked { client, id } => {
                let mut state = self.world.state();
                let host =
                    state.client_host(client).filter(|host| host.is_up && host.partitions == 0);
                let Some(listeners) = host.map(|host| Arc::clone(&host.listeners)) else { return };
                state.record_parting(client, id, Parting::Lost, self.world.now());
                drop(state);

                listeners.notify_revoked(id);
            }
            Event::Unconfirmed { client, id, lease } => {
                self.world.trace(Step::Unconfirmed { client, lease });
                self.world.state().record_doubt(id, self.world.now());
                let listeners =
                    self.world.state().client_host(client).map(|host| Arc::clone(&host.listeners));
                listeners.inspect(|listeners| listeners.notify_unconfirmed(id));
            }
            Event::Fault { index, subject } => self.world.inject_timed(index, subject),
            Event::Heal(fault, note) => self.heal(fault, note),
            Event::CheckClaim(index) => {
                self.world.check_claim(index, |key, token| match self.world.deployment.get() {
                    Some(deployment) => deployment.live_tokens().contains(&token),
                    None => self.server.has_lease(key, token),
                });
            }
            Event::DelayedAccess(access) => self.run_access(access),
        }
    }

    pub(super) fn run_access(&self, DelayedAccess { client, name, work }: DelayedAccess) {
        self.world.trace(Step::DelayedAccess { client, name });
        if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
            self.report(Finding::Panicked { client, message: panic_words(&*panic) });
        }
    }

    /// Whether a message that `client` sent in `epoch` can reach the server now.
    fn reaches_server(&self, client: u32, epoch: u32) -> bool {
        let mut state = self.world.state();
        let is_up = state.server.outages == 0 && state.server.epoch == epoch;
        is_up && state.client_host(client).is_some_and(|host| host.partitions == 0)
    }

    /// Drops the server tasks that match `predicate`.
    fn cancel_handlers(&mut self, predicate: impl Fn(&Handler) -> bool) {
        let (cancelled, remaining): (BTreeSet<_>, _) =
            std::mem::take(&mut self.handlers).into_iter().partition(predicate);
        self.handlers = remaining;

        let now = self.world.now();
        let mut state = self.world.state();
        if state.server.is_halted() && !cancelled.is_empty() {
            let locked = state.leases.locked_keys(now);
            state.server.departures.record(now, locked);
        }
        drop(state);

        for handler in cancelled {
            self.executor.drop_task(handler.task);
        }
    }

    /// Breaks all connections. If the server keeps its data, lockers keep their positions in its
    /// queues. Their tasks are paused, since dropping one would abandon its lease id.
    pub(super) fn stop_server(&mut self, keeps_data: bool) {
        let waits = self.handlers.iter().filter(|handler| keeps_data && handler.is_lockers_wait);
        let kept: BTreeSet<_> = waits.map(|handler| handler.call).collect();

        if !kept.is_empty() {
            self.cancel_handlers(|handler| !kept.contains(&handler.call));
            self.executor.pause(SERVER);
        } else {
            self.executor.drop_all_of(SERVER);
            self.handlers.clear();
        }

        self.world.state().server.held.clear();
        self.world.break_calls(|call, _| !kept.contains(&call));
    }

    /// Continues the waits that a restart has kept, unless their callers have left meanwhile.
    fn restart_server(&mut self) {
        let state = self.world.state();
        let is_running = !state.server.is_halted();
        let calls: BTreeSet<_> = state.calls.keys().copied().collect();
        drop(state);

        self.cancel_handlers(|handler| !calls.contains(&handler.call));
        if is_running {
            self.executor.resume(SERVER);
        }
    }

    /// Handles a request that arrives, unless the server is paused, partitioned or has restarted.
    fn receive_request(&mut self, envelope: Envelope) {
        let now = self.world.now().as_nanos();
        let mut state = self.world.state();

        if state.server.pauses > 0 {
            state.server.held.push(Event::RequestArrives(envelope));
            return;
        }

        let has_restarted = state.server.outages > 0 || state.server.epoch != envelope.epoch;
        // The duplicate of a wait that the restart has kept must not break that wait.
        if has_restarted && self.handlers.iter().any(|handler| handler.call == envelope.call) {
            return;
        }
        if state.client_host(envelope.client).is_none_or(|host| host.partitions > 0) {
            return state.lose_message(now, envelope.call);
        }
        if has_restarted {
            state.lose_message(now, envelope.call);
            drop(state);
            return self.world.break_calls(|call, _| call == envelope.call);
        }

        state.trace.add(now, Step::Arrives { call: envelope.call });
        drop(state);
        self.start_handler(envelope);
    }

    fn start_handler(&mut self, envelope: Envelope) {
        let Envelope { client, call, .. } = envelope;
        let is_lockers_wait = envelope.request.is_lockers_wait();
        let received_at = self.world.server_clock.now();
        let requested_at = self.world.now();
        let mut handling = self.server.handle(
            usize::try_from(client).unwrap_or(1),
            envelope.request.clone(),
            envelope.max_wait,
        );

        // This first poll hands the request to the backend, which answers most requests at once.
        let poll = handling.as_mut().poll(&mut Context::from_waker(Waker::noop()));

        let world = Arc::clone(&self.world);
        let respond = move |response| {
            world.send_reply(&envelope, requested_at, Reply::new(response, received_at));
        };
        match poll {
            Poll::Ready(response) => respond(response),
            Poll::Pending => {
                let task =
                    self.executor.spawn(SERVER, Box::pin(async move { respond(handling.await) }));
                self.handlers.insert(Handler { client, call, task, is_lockers_wait });
            }
        }
    }

    /// Heals a fault. When a client's last partition ends, its calls that lost a message fail.
    pub(super) fn heal(&mut self, fault: ActiveFault, note: usize) {
        let healed =
            if let ActiveFault::Partition(clients) = &fault { clients.clone() } else { Vec::new() };
        let is_restart = matches!(fault, ActiveFault::Restart);
        self.world.heal(fault, note);
        if is_restart {
            self.restart_server();
        }

        let connected = |client: u32| {
            self.world.state().client_host(client).is_some_and(|host| host.partitions == 0)
        };
        let healed: Vec<_> = healed.into_iter().filter(|client| connected(*client)).collect();
        self.world.break_calls(|_, pending| pending.lost && healed.contains(&pending.client));
    }
}

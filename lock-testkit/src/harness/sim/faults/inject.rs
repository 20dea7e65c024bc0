//! Injects faults: updates the state of the hosts, queues commands for the driver, and schedules
//! the healing.
//!
//! Throughout, `subject` is the client whose event fired the fault, which plans call `holder`.

use std::{fmt, sync::Arc, time::Duration};

use super::triggers::TriggerEvent;
use crate::harness::sim::{
    machine::thread::thread_of,
    outcome::{
        FaultNote,
        trace::{Ended, Step},
    },
    plan::{Action, Place, RedisFault, Span, Who},
    server::deployment::{Injection, on_redis},
    world::{ActiveFault, Command, Event, SERVER, State, World},
};

impl World {
    /// Reports an event of `client`, and injects the faults that it triggers. Returns them, because
    /// the caller must apply those that affect its own message.
    pub(in crate::harness::sim) fn fire_triggers(
        &self,
        state: &mut State,
        event: TriggerEvent<'_>,
        client: u32,
    ) -> Vec<Action> {
        if !state.stormy {
            return Vec::new();
        }

        let now = self.now();
        let mut faults = Vec::new();
        for index in state.triggers.fire(event, client, Duration::from_nanos(now.as_nanos())) {
            match state.triggers.line(index).map_or(Span::ZERO, |line| line.plus) {
                Span::ZERO => faults.extend(self.inject_line(state, index, Some(client))),
                plus => state.events.schedule(
                    now + plus.of(self.settings.ttl),
                    Event::Fault { index, subject: Some(client) },
                ),
            }
        }
        faults
    }

    /// Gives the storm a chance to pause a client. `when` describes the moment in reports.
    pub(in crate::harness::sim) fn maybe_pause(
        &self,
        state: &mut State,
        client: u32,
        when: fmt::Arguments<'_>,
    ) {
        if state.stormy
            && let Some(span) = self.settings.storm.pause(&mut state.chooser)
        {
            let description = format!("pause client {client} {when}").into();
            self.pause(state, client, span.of(self.settings.ttl), &description);
        }
    }

    /// Injects the plan's fault at `index`, whose time has come.
    pub(in crate::harness::sim) fn inject_timed(&self, index: usize, subject: Option<u32>) {
        let mut state = self.state();
        let subject = subject.or(state.last_granted);
        let _actions = self.inject_line(&mut state, index, subject);
    }

    /// Injects the plan's fault at `index`, and returns its action.
    fn inject_line(&self, state: &mut State, index: usize, subject: Option<u32>) -> Option<Action> {
        let line = state.triggers.line(index)?;
        let description = line.to_string().into();
        let what = match self.deployment.get() {
            Some(_) => on_redis(line.what.clone()),
            None => line.what.clone(),
        };

        let notes_before = state.fault_notes.len();
        self.inject(state, what.clone(), description, subject);
        if state.fault_notes.len() > notes_before {
            state.triggers.mark_injected(index);
        }
        Some(what)
    }

    /// Injects a fault, and records it if it finds a target.
    fn inject(&self, state: &mut State, what: Action, description: Arc<str>, subject: Option<u32>) {
        if what.who().is_some_and(|who| target_owners(state, who, subject).is_empty()) {
            return;
        }

        let ttl = self.settings.ttl;
        let now = self.now();
        match what {
            Action::Pause { who, span } => {
                for owner in target_owners(state, who, subject) {
                    self.pause(state, owner, span.of(ttl), &description);
                }
            }
            Action::Unconfirm => {
                for client in target_clients(state, Who::Holder, subject) {
                    self.unconfirm(state, client, &description);
                }
            }
            Action::Crash { who, down } => {
                for client in target_clients(state, who, subject) {
                    self.crash(state, client, down.map(|down| down.of(ttl)), &description);
                }
            }
            Action::Partition { who, span } => {
                self.partition(state, who, subject, span.of(ttl), description);
            }
            Action::Message { .. }
            | Action::Think(_)
            | Action::Overlap(_)
            | Action::Cancel(_)
            | Action::Latency(_) => {
                // The sender of the message applies these.
                self.record_fault(state, description, subject, Duration::ZERO);
            }
            Action::Restart { data, down } => {
                let data_loss = if data { None } else { Some(Command::LoseData) };
                self.stop_server(state, data_loss, down.of(ttl), description);
            }
            Action::Failover { lost, down } => {
                self.stop_server(state, Some(Command::FailOver(lost)), down.of(ttl), description);
            }
            Action::Step { who, back, by } => {
                let nanos = i64::try_from(by.of(ttl).as_nanos()).unwrap_or(i64::MAX);
                self.step_clock(state, who, subject, if back { -nanos } else { nanos });
                let client = subject.filter(|_| who == Who::Holder);
                self.record_fault(state, description, client, Duration::ZERO);
            }
            Action::Skew { who, ppm } => {
                self.skew_clock(state, who, subject, ppm);
                let client = subject.filter(|_| who == Who::Holder);
                self.record_fault(state, description, client, Duration::ZERO);
            }
            Action::Block(who, span) => {
                for client in target_clients(state, who, subject) {
                    self.block(state, client, span.of(ttl), &description);
                }
            }
            Action::Redis(fault, span) if has_targets(state, &fault, subject) => {
                let duration = span.of(ttl);
                let number = self.record_fault(state, description, None, duration);
                let injection = Injection { number, fault, duration, holder: subject };
                state.commands.push_back(Command::Inject(injection));
                state.events.schedule(now + duration, Event::Heal(ActiveFault::Deployment, number));
            }
            Action::ShutDown(who, span) => {
                for client in target_clients(state, who, subject) {
                    self.shut_down(state, client, span.of(ttl), &description);
                }
            }
            Action::Redis(..) | Action::Only(_) | Action::Start(_) => {}
        }
    }

    /// Pauses the tasks of `owner`, which is a client or the server.
    pub(in crate::harness::sim) fn pause(
        &self,
        state: &mut State,
        owner: u32,
        span: Duration,
        description: &Arc<str>,
    ) {
        let pauses = match state.client_host(owner) {
            Some(host) => &mut host.pauses,
            None => &mut state.server.pauses,
        };
        *pauses += 1;
        state.commands.extend([Command::Pause(owner), Command::Pause(thread_of(owner))]);

        let client = Some(owner).filter(|owner| *owner != SERVER);
        let note = self.record_fault(state, Arc::clone(description), client, span);
        state.events.schedule(self.now() + span, Event::Heal(ActiveFault::Pause(owner), note));
    }

    /// Partitions clients from the server. Partitioning the server affects every client.
    fn partition(
        &self,
        state: &mut State,
        who: Who,
        subject: Option<u32>,
        span: Duration,
        description: Arc<str>,
    ) {
        let who = if who == Who::Server { Who::Clients } else { who };
        let clients = target_clients(state, who, subject);
        for client in &clients {
            if let Some(host) = state.client_host(*client) {
                host.partitions += 1;
            }
        }

        let sole_client = if let [client] = clients[..] { Some(client) } else { None };
        let note = self.record_fault(state, description, sole_client, span);
        let heal = Event::Heal(ActiveFault::Partition(clients), note);
        state.events.schedule(self.now() + span, heal);
    }

    /// Pauses a client's own code, while its backend's thread keeps running.
    fn block(&self, state: &mut State, client: u32, span: Duration, description: &Arc<str>) {
        let Some(host) = state.client_host(client) else { return };
        host.blocks += 1;
        state.commands.push_back(Command::Pause(client));

        let note = self.record_fault(state, Arc::clone(description), Some(client), span);
        state.events.schedule(self.now() + span, Event::Heal(ActiveFault::Block(client), note));
    }

    /// Tells a client that it can't rely on its leases, although the server keeps them. Does
    /// nothing if it has none.
    fn unconfirm(&self, state: &mut State, client: u32, description: &Arc<str>) {
        let leases = state.leases.held_by(client);
        if !leases.is_empty() {
            self.record_fault(state, Arc::clone(description), Some(client), Duration::ZERO);
        }
        for (id, lease) in leases {
            state.events.schedule(self.now(), Event::Unconfirmed { client, id, lease });
        }
    }

    /// Takes the server down. `data_loss` is the command that discards its data, if it loses any.
    fn stop_server(
        &self,
        state: &mut State,
        data_loss: Option<Command>,
        down: Duration,
        description: Arc<str>,
    ) {
        let now = self.now();
        state.server.outages += 1;
        state.server.epoch += 1;

        if matches!(data_loss, Some(Command::LoseData)) {
            state.end_leases(now, Ended::Forgotten, |_, _| true);
        }
        if data_loss.is_some() {
            state.server.last_data_loss = Some(now);
        }

        let stop = Command::StopServer { keeps_data: data_loss.is_none() };
        // Stopping abandons the ids of the waits, so a complete replica is copied before that.
        if matches!(data_loss, Some(Command::FailOver(0))) {
            state.commands.extend([Command::FailOver(0), stop]);
        } else {
            state.commands.extend([stop].into_iter().chain(data_loss));
        }

        let note = self.record_fault(state, description, None, down);
        state.events.schedule(now + down, Event::Heal(ActiveFault::Restart, note));
    }

    fn step_clock(&self, state: &mut State, who: Who, subject: Option<u32>, nanos: i64) {
        if who == Who::Server {
            self.server_clock.step(nanos);
            state.server.stepped_ns = state.server.stepped_ns.saturating_add(nanos.unsigned_abs());
            state.server.last_clock_change = Some(self.now());
            if nanos < 0 {
                state.server.last_backward_step = Some(self.now());
            }

            // The specification assumes that time moves forwards, and that every lease is live for
            // at least an instant. Steps that add up to a TTL break the latter.
            let stepped = Duration::from_nanos(state.server.stepped_ns);
            if nanos < 0 || state.server.shortest_ttl.is_some_and(|ttl| stepped >= ttl) {
                // This must precede the queued commands, which will run with the stepped clock.
                state.commands.push_front(Command::StopChecking);
            }
        }

        for client in target_clients(state, who, subject) {
            if let Some(host) = state.client_host(client) {
                host.wall.step(nanos);
            }
        }
    }

    fn skew_clock(&self, state: &mut State, who: Who, subject: Option<u32>, ppm: i32) {
        if who == Who::Server {
            self.server_clock.set_drift(ppm);
            state.server.last_clock_change = Some(self.now());
            state.server.ppm = state.server.ppm.max(ppm.unsigned_abs());
            return;
        }

        for client in target_clients(state, who, subject) {
            if let Some(host) = state.client_host(client) {
                host.clock.set_drift(ppm);
                host.wall.set_drift(ppm);
            }
        }

        // The claims now expire at different true instants, so check them again.
        let now = self.now();
        for claim in 0..state.claims.len() {
            state.events.schedule(now, Event::CheckClaim(claim));
        }
    }

    /// Records a fault for the trace and the reports. Returns its index in [`State::fault_notes`].
    pub(in crate::harness::sim) fn record_fault(
        &self,
        state: &mut State,
        description: Arc<str>,
        client: Option<u32>,
        span: Duration,
    ) -> usize {
        let now = self.now();
        state.trace.add(now.as_nanos(), Step::Fault(Arc::clone(&description)));

        let until = (now + span).as_nanos();
        state.fault_notes.push(FaultNote {
            from_ns: now.as_nanos(),
            to_ns: until,
            client,
            words: description,
        });
        state.fault_notes.len() - 1
    }
}

/// Whether each group of hosts that the fault names has a member in this run.
fn has_targets(state: &State, fault: &RedisFault, subject: Option<u32>) -> bool {
    let exists = |place: &Place| match place {
        Place::Clients(who) => !target_clients(state, *who, subject).is_empty(),
        _ => true,
    };
    fault.groups().iter().all(|group| group.iter().any(exists))
}

/// Resolves `who` to client numbers.
fn target_clients(state: &State, who: Who, subject: Option<u32>) -> Vec<u32> {
    let count = u32::try_from(state.client_hosts.len()).unwrap_or(u32::MAX);
    match who {
        Who::Holder => subject.into_iter().collect(),
        Who::Client(client) if (1..=count).contains(&client) => vec![client],
        Who::Clients => (1..=count).collect(),
        Who::Client(_) | Who::Server => Vec::new(),
    }
}

/// Resolves `who` to task owners: client numbers, or [`SERVER`].
fn target_owners(state: &State, who: Who, subject: Option<u32>) -> Vec<u32> {
    match who {
        Who::Server => vec![SERVER],
        _ => target_clients(state, who, subject),
    }
}

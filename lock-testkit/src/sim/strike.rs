//! Carries out faults.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    armed::Occasion,
    deployment::{Strike, on_redis},
    outcome::FaultNote,
    plan::{Place, RedisFault, Span, What, Who},
    thread::thread_of,
    trace::Ended,
    trace::Step,
    world::{Event, Order, Over, SERVER, State, World},
};

impl World {
    /// Carries out the faults that wait for this occasion of this client. Returns them, since the
    /// caller must apply those that change its request.
    pub(super) fn occur(
        &self,
        state: &mut State,
        occasion: Occasion<'_>,
        client: u32,
    ) -> Vec<What> {
        if !state.stormy {
            return Vec::new();
        }
        let now = self.now();
        let mut faults = Vec::new();
        for place in state.armed.due(occasion, client, Duration::from_nanos(now.as_nanos())) {
            match state.armed.line(place).map_or(Span::ZERO, |line| line.plus) {
                Span::ZERO => faults.extend(self.strike_nth(state, place, Some(client))),
                plus => state
                    .events
                    .put(now + plus.of(self.settings.ttl), Event::Fault(place, Some(client))),
            }
        }
        faults
    }

    /// Pauses a client at random; `when` describes the moment in reports.
    pub(super) fn storm(&self, state: &mut State, client: u32, when: fmt::Arguments<'_>) {
        if state.stormy
            && let Some(span) = self.settings.storm.pause(&mut state.chooser)
        {
            let words = format!("pause client {client} {when}").into();
            self.pause(state, client, span.of(self.settings.ttl), &words);
        }
    }

    /// Carries out the fault at index `place`, whose time has come.
    pub(super) fn strike_timed(&self, place: usize, subject: Option<u32>) {
        let mut state = self.state();
        let subject = subject.or(state.last_granted);
        let _no_message = self.strike_nth(&mut state, place, subject);
    }

    /// Carries out the fault at index `place`, and returns it.
    fn strike_nth(&self, state: &mut State, place: usize, subject: Option<u32>) -> Option<What> {
        let line = state.armed.line(place)?;
        let words = line.to_string().into();
        let what = match self.deployment.get() {
            Some(_) => on_redis(line.what.clone()),
            None => line.what.clone(),
        };
        let before = state.notes.len();
        self.strike(state, what.clone(), words, subject);
        if state.notes.len() > before {
            state.armed.struck(place);
        }
        Some(what)
    }

    /// Carries out a fault, and notes it if it strikes somebody. `subject` is the client that the
    /// trigger is about.
    fn strike(&self, state: &mut State, what: What, words: Arc<str>, subject: Option<u32>) {
        if what.who().is_some_and(|who| owners(state, who, subject).is_empty()) {
            return;
        }
        let ttl = self.settings.ttl;
        let now = self.now();
        match what {
            What::Pause { who, span } => {
                for owner in owners(state, who, subject) {
                    self.pause(state, owner, span.of(ttl), &words);
                }
            }
            What::Unconfirm => {
                for client in clients(state, Who::Holder, subject) {
                    self.unconfirm(state, client, &words);
                }
            }
            What::Crash { who, down } => {
                for client in clients(state, who, subject) {
                    self.crash(state, client, down.map(|down| down.of(ttl)), &words);
                }
            }
            What::Partition { who, span } => {
                let who = if who == Who::Server { Who::Clients } else { who };
                let cut = clients(state, who, subject);
                for client in &cut {
                    if let Some(link) = state.link(*client) {
                        link.cuts += 1;
                    }
                }
                let one = if let [one] = cut[..] { Some(one) } else { None };
                let note = self.note(state, words, one, span.of(ttl));
                state.events.put(now + span.of(ttl), Event::Over(Over::Partition(cut), note));
            }
            What::Message { .. }
            | What::Think(_)
            | What::Overlap(_)
            | What::Cancel(_)
            | What::Latency(_) => {
                self.note(state, words, subject, Duration::ZERO);
            }
            What::Restart { data, down } => {
                let order = if data { None } else { Some(Order::LoseData) };
                self.stop_server(state, order, down.of(ttl), words);
            }
            What::Failover { lost, down } => {
                self.stop_server(state, Some(Order::FailOver(lost)), down.of(ttl), words);
            }
            What::Step { who, back, by } => {
                let nanos = i64::try_from(by.of(ttl).as_nanos()).unwrap_or(i64::MAX);
                self.step_clock(state, who, subject, if back { -nanos } else { nanos });
                self.note(state, words, subject.filter(|_| who == Who::Holder), Duration::ZERO);
            }
            What::Skew { who, ppm } => {
                self.skew_clock(state, who, subject, ppm);
                self.note(state, words, subject.filter(|_| who == Who::Holder), Duration::ZERO);
            }
            What::Block(who, span) => {
                for client in clients(state, who, subject) {
                    self.block(state, client, span.of(ttl), &words);
                }
            }
            What::Redis(fault, span) if finds_somebody(state, &fault, subject) => {
                let lasts = span.of(ttl);
                let number = self.note(state, words, None, lasts);
                let strike = Strike { number, fault, lasts, holder: subject };
                state.orders.push_back(Order::Strike(strike));
                state.events.put(now + lasts, Event::Over(Over::Strike, number));
            }
            What::ShutDown(who, span) => {
                for client in clients(state, who, subject) {
                    self.shut_down(state, client, span.of(ttl), &words);
                }
            }
            What::Redis(..) | What::Only(_) | What::Start(_) => {}
        }
    }

    /// Pauses the tasks of `owner`, which is a client or the server.
    pub(super) fn pause(&self, state: &mut State, owner: u32, span: Duration, words: &Arc<str>) {
        let pauses = match state.link(owner) {
            Some(link) => &mut link.pauses,
            None => &mut state.host.pauses,
        };
        *pauses += 1;
        state.orders.extend([Order::Pause(owner), Order::Pause(thread_of(owner))]);
        let client = Some(owner).filter(|owner| *owner != SERVER);
        let note = self.note(state, Arc::clone(words), client, span);
        state.events.put(self.now() + span, Event::Over(Over::Pause(owner), note));
    }

    /// Pauses a client's own code, and lets the thread of its backend go on.
    fn block(&self, state: &mut State, client: u32, span: Duration, words: &Arc<str>) {
        let Some(link) = state.link(client) else { return };
        link.blocks += 1;
        state.orders.push_back(Order::Pause(client));
        let note = self.note(state, Arc::clone(words), Some(client), span);
        state.events.put(self.now() + span, Event::Over(Over::Block(client), note));
    }

    /// Tells a client that it can't rely on the leases that it holds. The server keeps them. A
    /// client without a lease is not struck.
    fn unconfirm(&self, state: &mut State, client: u32, words: &Arc<str>) {
        let leases = state.tenures.held_by(client);
        if !leases.is_empty() {
            self.note(state, Arc::clone(words), Some(client), Duration::ZERO);
        }
        for (id, lease) in leases {
            state.events.put(self.now(), Event::Unconfirmed { client, id, lease });
        }
    }

    fn stop_server(
        &self,
        state: &mut State,
        order: Option<Order>,
        down: Duration,
        words: Arc<str>,
    ) {
        let now = self.now();
        state.host.downs += 1;
        state.host.epoch += 1;
        state.orders.push_back(Order::StopServer);
        if matches!(order, Some(Order::LoseData)) {
            state.end_leases(now, Ended::Forgotten, |_, _| true);
        }
        if order.is_some() {
            state.host.last_data_loss = Some(now);
        }
        state.orders.extend(order);
        let note = self.note(state, words, None, down);
        state.events.put(now + down, Event::Over(Over::Restart, note));
    }

    fn step_clock(&self, state: &mut State, who: Who, subject: Option<u32>, nanos: i64) {
        if who == Who::Server {
            self.server_clock.step(nanos);
            state.host.stepped_ns = state.host.stepped_ns.saturating_add(nanos.unsigned_abs());
            state.host.last_step = Some(self.now());
            // In the specification, every lease lives for an instant at least. If steps add up to a
            // ttl, a lease may not live at all.
            let stepped = Duration::from_nanos(state.host.stepped_ns);
            if nanos < 0 || state.host.shortest_ttl.is_some_and(|ttl| stepped >= ttl) {
                // Ahead of the other orders in the queue, because the driver carries them out when
                // the clock is already set.
                state.orders.push_front(Order::StopJudging);
            }
        }
        for client in clients(state, who, subject) {
            if let Some(link) = state.link(client) {
                link.wall.step(nanos);
            }
        }
    }

    fn skew_clock(&self, state: &mut State, who: Who, subject: Option<u32>, ppm: i32) {
        if who == Who::Server {
            self.server_clock.run_at(ppm);
            state.host.last_step = Some(self.now());
            state.host.ppm = state.host.ppm.max(ppm.unsigned_abs());
            return;
        }
        for client in clients(state, who, subject) {
            if let Some(link) = state.link(client) {
                link.clock.run_at(ppm);
                link.wall.run_at(ppm);
            }
        }
        let now = self.now();
        for claim in 0..state.claims.len() {
            state.events.put(now, Event::Claim(claim));
        }
    }

    /// Notes a fault for the reports. Returns the index of the note.
    pub(super) fn note(
        &self,
        state: &mut State,
        words: Arc<str>,
        client: Option<u32>,
        span: Duration,
    ) -> usize {
        let now = self.now();
        state.trace.add(now.as_nanos(), Step::Fault(Arc::clone(&words)));
        let until = (now + span).as_nanos();
        state.notes.push(FaultNote { from_ns: now.as_nanos(), to_ns: until, client, words });
        state.notes.len() - 1
    }
}

/// Whether the run has the clients without which this fault does nothing.
fn finds_somebody(state: &State, fault: &RedisFault, subject: Option<u32>) -> bool {
    let is_there = |place: &Place| match place {
        Place::Clients(who) => !clients(state, *who, subject).is_empty(),
        _ => true,
    };
    fault.groups().iter().all(|group| group.iter().any(is_there))
}

/// The numbers of the clients that `who` means. `subject` is the client that the trigger is about.
fn clients(state: &State, who: Who, subject: Option<u32>) -> Vec<u32> {
    let all = u32::try_from(state.links.len()).unwrap_or(u32::MAX);
    match who {
        Who::Holder => subject.into_iter().collect(),
        Who::Client(client) => {
            Some(client).filter(|it| (1..=all).contains(it)).into_iter().collect()
        }
        Who::Clients => (1..=all).collect(),
        Who::Server => Vec::new(),
    }
}

/// As `clients`, but for the server its number [`SERVER`].
fn owners(state: &State, who: Who, subject: Option<u32>) -> Vec<u32> {
    match who {
        Who::Server => vec![SERVER],
        _ => clients(state, who, subject),
    }
}

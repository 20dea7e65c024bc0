//! The main loop: runs tasks as long as one is ready, then handles the next event, then moves time
//! forward.

mod happen;
mod machines;
mod orphans;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::BoxFuture;
use leasehold::Timestamp;

use super::{
    first_use::FIRST_USER,
    jobs::Jobs,
    machine::{Host, Machine},
    network::Push,
    node::Node,
    outcome::Finding,
    server::Server,
    thread::client_of,
    trace::Step,
    world::{Event, Order, SERVER, World},
};
use crate::execute::{Executor, Polled, TaskId, panic_words};

/// Starts the code of a client, at the beginning or after a crash.
pub(super) type Body<'a> = dyn Fn(Node) -> BoxFuture<'static, ()> + Send + Sync + 'a;

/// Makes a client's node from its number, the count of its crashes, and its tokio runtime.
pub(super) type MakeNode<'a> = dyn Fn(u32, u32, Arc<Host>) -> Node + Send + Sync + 'a;

pub(super) struct Driver<'a> {
    pub(super) world: Arc<World>,
    pub(super) server: Arc<Server>,
    pub(super) executor: Executor<'static>,
    pub(super) body: &'a Body<'a>,
    pub(super) make: &'a MakeNode<'a>,
    /// For each client, its code that has not ended.
    pub(super) bodies: BTreeMap<u32, TaskId>,
    /// The tokio runtime of each client that is up.
    pub(super) machines: BTreeMap<u32, Arc<Machine>>,
    /// When a task was last polled.
    pub(super) last_poll: Timestamp,
    /// The requests that the server is working on, by client and call. A request that arrived twice
    /// is handled twice.
    pub(super) handlers: BTreeSet<(u32, u64, TaskId)>,
    /// How many polls and events there were since time last moved forward.
    pub(super) busy: u32,
    /// With a deployment, when the timers of tokio are next worth a look. It has many steps between
    /// two looks.
    pub(super) next_look: Timestamp,
}

/// With more polls and events per client than this while no time passes, a client is in an endless
/// loop.
const BUSY: u32 = 20_000;

/// Why the main loop stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The code of every client has ended, and no client will restart.
    Done,
    /// The time was up.
    Late,
    /// No task is ready, and there is no event or timer to wait for.
    Idle,
    /// A client loops without letting time pass.
    Busy,
}

impl Driver<'_> {
    /// Runs the code of the clients until it ends: first with faults, then without.
    pub(super) fn run(&mut self) {
        self.server.send_revocations_to(Arc::new(Push(Arc::downgrade(&self.world))));
        let mut stop = self.drive_with_faults();
        self.heal();
        if stop == Stop::Late {
            stop = self.drive_to_the_end();
        }

        self.world.state().count_unreleased(self.world.now());
        let at_ns = self.world.now().as_nanos();
        let clients: Vec<_> = self.bodies.keys().copied().collect();
        match stop {
            Stop::Done => {
                self.tidy_up();
                self.deliver();
            }
            Stop::Idle | Stop::Late => {
                self.world.state().look_for_deadlocks(self.world.now());
                self.report(match self.idle_since() {
                    Some(since) => Finding::Foreign { clients, at_ns: since.as_nanos() },
                    None => Finding::Stuck { clients, at_ns },
                });
            }
            Stop::Busy => self.report(Finding::Spinning { clients, at_ns }),
        }
        if self.executor.was_woken_from_elsewhere() {
            self.world.state().findings.insert(0, Finding::Thread);
        }
    }

    fn drive_with_faults(&mut self) -> Stop {
        let (horizon, _) = self.world.settings.phases();
        let end = self.start_clients(horizon) + horizon;
        let stop = self.drive_until(end, true);

        // The jobs are known only now that the clients have started them.
        let extra = self.world.settings.time_for_jobs(Jobs::extra_time_for_faults);
        if stop == Stop::Late && !extra.is_zero() {
            return self.drive_until(end + extra, true);
        }
        stop
    }

    /// Runs for the calm phase, and beyond it while a request may be waiting for a job's periods.
    fn drive_to_the_end(&mut self) -> Stop {
        let (_, calm) = self.world.settings.phases();
        let mut end = self.world.now() + calm;
        loop {
            let stop = self.drive_until(end, true);

            let allowed = self.world.settings.time_for_jobs(Jobs::time_for_a_request);
            end = self.world.state().last_request + allowed;
            if stop != Stop::Late || end <= self.world.now() {
                return stop;
            }
        }
    }

    fn report(&self, finding: Finding) {
        self.world.state().findings.push(finding);
    }

    /// Ends every fault, and lets no new one begin.
    fn heal(&mut self) {
        self.world.step(Step::Calm);
        let mut state = self.world.state();
        state.stormy = false;
        let ends = state.events.take_ends();
        drop(state);
        for end in ends {
            if let Event::Over(over, note) = end {
                self.over(over, note);
            }
        }
        self.obey();
    }

    /// Waits for the requests that have not reached a store yet, because they change its final
    /// data.
    fn deliver(&mut self) {
        let last = self.world.state().events.last_errand();
        if let Some(last) = last {
            self.drive_until(last, false);
        }
    }

    /// Runs until the true instant `end`. With `bodies`, it stops earlier if the code of every
    /// client has ended.
    fn drive_until(&mut self, end: Timestamp, bodies: bool) -> Stop {
        let clients = u32::try_from(self.world.state().links.len()).unwrap_or(u32::MAX);
        loop {
            self.obey();
            if bodies && self.is_done() {
                return Stop::Done;
            }
            self.busy += 1;
            if self.busy > BUSY.saturating_mul(clients) {
                return Stop::Busy;
            }
            self.serve_machines();
            let world = &self.world;
            let polled = self.executor.poll_one(|ready| world.choose(ready));
            if polled != Polled::Nobody {
                self.last_poll = world.now();
            }
            match polled {
                Polled::Nobody => {
                    if let Some(stop) = self.move_on(end) {
                        return stop;
                    }
                }
                Polled::Ran => {}
                Polled::Ended(task) => self.ended(task),
                Polled::Panicked(task, owner) => {
                    let client = client_of(owner);
                    self.ended(task);
                    let message = panic_words(&*self.executor.take_panic());
                    self.report(Finding::Panicked { client, message });
                }
            }
        }
    }

    fn is_done(&self) -> bool {
        self.bodies.is_empty() && self.world.state().links.iter().all(|link| !link.returns)
    }

    /// Removes a task that has ended from the lists of the driver.
    fn ended(&mut self, task: TaskId) {
        let client = self.bodies.iter().find(|(_, body)| **body == task).map(|(client, _)| *client);
        if let Some(client) = client {
            self.bodies.remove(&client);
            self.world.step(Step::Ends { client });
        } else {
            self.handlers.retain(|(_, _, handler)| *handler != task);
        }
    }

    /// Called when no task is ready. Handles the next event or moves time forward, or returns why
    /// it can do neither.
    fn move_on(&mut self, end: Timestamp) -> Option<Stop> {
        let now = self.world.now();
        let event = self.world.state().events.due(now);
        if let Some(event) = event {
            self.happen(event);
            return None;
        }
        if let Some(deployment) = self.world.deployment.get().filter(|it| it.next_event() <= now) {
            deployment.advance(&self.world);
            return None;
        }
        let next = self.next_event();
        if next.is_none_or(|next| next >= self.next_look) {
            if self.tick_while(|at| at == now || at <= end && next.is_none_or(|next| at < next)) {
                return None;
            }
            if self.world.deployment.get().is_some() {
                self.next_look = now + self.world.settings.timer_resolution / 4;
            }
        }
        match next {
            Some(next) if next <= end => {
                self.pass_time_until(next);
                None
            }
            None if self.ticking().next().is_none() => Some(Stop::Idle),
            _ => {
                self.pass_time_until(end);
                Some(Stop::Late)
            }
        }
    }

    /// When the next timer of the simulation or the next event is due.
    fn next_event(&self) -> Option<Timestamp> {
        let timer = self.world.truth.next_deadline().filter(|at| *at < Timestamp::MAX);
        let deployment = self.world.deployment.get().map(|it| it.next_event());
        timer.into_iter().chain(deployment).chain(self.world.state().events.next()).min()
    }

    fn pass_time_until(&mut self, at: Timestamp) {
        if at > self.world.now() {
            self.busy = 0;
        }
        self.world.truth.jump_to(at);
    }

    /// Carries out the orders in the queue.
    fn obey(&mut self) {
        loop {
            let order = self.world.state().orders.pop_front();
            let Some(order) = order else { return };
            match order {
                Order::Pause(owner) => self.executor.pause(owner),
                Order::Resume(owner) => self.resume(owner),
                Order::Kill(client) => {
                    self.kill(client);
                    self.bodies.remove(&client);
                }
                Order::Begin(client) => self.begin(client),
                Order::ShutDown { client, grace, note } => {
                    if let Some(machine) = self.machines.get(&client) {
                        let closing = Box::pin(Arc::clone(&self.world).close(client, grace, note));
                        self.executor.spawn(client, Arc::clone(machine.host()).of(closing));
                    }
                }
                Order::StopServer => {
                    self.executor.drop_all_of(SERVER);
                    self.handlers.clear();
                    self.world.state().host.held.clear();
                    self.world.break_calls(|_, _| true);
                }
                Order::Strike(strike) => {
                    self.world.deployment.get().inspect(|it| it.strike(&self.world, &strike));
                }
                Order::Heal(number) => {
                    self.world.deployment.get().inspect(|it| it.heal(&self.world, number));
                }
                Order::StopJudging => self.server.stop_judging(),
                Order::LoseData => {
                    self.server.lose_data();
                    self.server.send_revocations_to(Arc::new(Push(Arc::downgrade(&self.world))));
                }
                Order::FailOver(lost) => {
                    self.server.fail_over(lost);
                    self.server.send_revocations_to(Arc::new(Push(Arc::downgrade(&self.world))));
                }
            }
        }
    }

    fn resume(&mut self, owner: u32) {
        let unsent = self.world.state().link(owner).map(|link| std::mem::take(&mut link.unsent));
        for (delay, errand) in unsent.unwrap_or_default() {
            if delay.is_zero() {
                self.run_errand(errand);
            } else {
                self.world.state().events.put(self.world.now() + delay, Event::Errand(errand));
            }
        }
        self.executor.resume(owner);
        if owner == SERVER {
            let mut state = self.world.state();
            let now = self.world.now();
            for event in std::mem::take(&mut state.host.held) {
                state.events.put(now, event);
            }
        }
    }

    /// Drops all tasks, calls and claims, even if the code of a client is still running.
    pub(super) fn end(&mut self) {
        let mut state = self.world.state();
        for link in &mut state.links {
            link.up = false;
        }
        let calls = std::mem::take(&mut state.calls);
        // Requests to a store may own connections, and the world owns them in a cycle.
        let events = std::mem::take(&mut state.events);
        let unsent: Vec<_> =
            state.links.iter_mut().map(|link| std::mem::take(&mut link.unsent)).collect();
        drop(state);
        drop((calls, events, unsent));
        let clients = u32::try_from(self.world.state().links.len()).unwrap_or(u32::MAX);
        for owner in (0..=clients).chain([FIRST_USER]) {
            self.kill(owner);
        }
        self.world.forget_claims();
    }
}

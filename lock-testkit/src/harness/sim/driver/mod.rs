//! The main loop of the discrete-event simulation. It polls tasks while any is ready, then handles
//! the events that are due, and only then advances time.

mod events;
mod machines;
mod orphans;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::BoxFuture;
use leasehold::Timestamp;

use super::{
    machine::{Machine, TokioContext, thread::client_of},
    network::RevocationBroadcast,
    node::Node,
    outcome::{Finding, trace::Step},
    server::{Server, warm_up::WARM_UP_CLIENT},
    simulation::jobs::Jobs,
    world::{Command, Event, SERVER, UnsentAccess, World},
};
use crate::execute::{Executor, Polled, TaskId, panic_words};

/// Starts the code of a client, at the beginning or after a crash.
pub(super) type Body<'a> = dyn Fn(Node) -> BoxFuture<'static, ()> + Send + Sync + 'a;

/// Creates a client's node from its number, its life and its tokio runtime.
pub(super) type MakeNode<'a> = dyn Fn(u32, u32, Arc<TokioContext>) -> Node + Send + Sync + 'a;

/// Owns all tasks of a run, and decides what runs next.
pub(super) struct Driver<'a> {
    pub(super) world: Arc<World>,
    pub(super) server: Arc<Server>,
    pub(super) executor: Executor<'static>,
    pub(super) body: &'a Body<'a>,
    pub(super) make_node: &'a MakeNode<'a>,
    /// The main task of each client that has not finished.
    pub(super) main_tasks: BTreeMap<u32, TaskId>,
    /// The tokio runtime of each client that is up.
    pub(super) machines: BTreeMap<u32, Arc<Machine>>,
    /// When a task was last polled.
    pub(super) last_poll: Timestamp,
    /// The requests that the server is working on. A duplicated request has two handlers.
    pub(super) handlers: BTreeSet<Handler>,
    /// The number of polls and events since time last advanced.
    pub(super) steps_at_instant: u32,
    /// When to check tokio's timers again. A deployment has too many events to check after each.
    pub(super) next_timer_check: Timestamp,
}

/// A server task that handles one request.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Handler {
    client: u32,
    call: u64,
    task: TaskId,
    /// Whether a locker is waiting for a key.
    is_lockers_wait: bool,
}

/// More polls and events per client than this at a single instant count as a livelock.
const MAX_STEPS_PER_INSTANT: u32 = 20_000;

/// Why the main loop stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The code of every client has ended, and no client will restart.
    Done,
    /// The time was up.
    TimedOut,
    /// No task is ready, and there is no event or timer to wait for.
    Idle,
    /// A client loops without letting time pass.
    Livelock,
}

impl Driver<'_> {
    /// Runs the code of the clients until it ends: first with faults, then without.
    pub(super) fn run(&mut self) {
        self.broadcast_revocations();
        let mut stop = self.drive_with_faults();
        self.heal_all();
        if stop == Stop::TimedOut {
            stop = self.drive_to_the_end();
        }

        self.world.state().count_unreleased(self.world.now());
        let at_ns = self.world.now().as_nanos();
        let clients: Vec<_> = self.main_tasks.keys().copied().collect();
        match stop {
            Stop::Done => {
                self.report_orphans();
                self.flush_accesses();
            }
            Stop::Idle | Stop::TimedOut => {
                self.world.state().detect_deadlocks(self.world.now());
                self.report(match self.idle_since() {
                    Some(since) => Finding::Foreign { clients, at_ns: since.as_nanos() },
                    None => Finding::Stuck { clients, at_ns },
                });
            }
            Stop::Livelock => self.report(Finding::Spinning { clients, at_ns }),
        }

        if self.executor.was_woken_from_elsewhere() {
            self.world.state().findings.insert(0, Finding::Thread);
        }
    }

    fn drive_with_faults(&mut self) -> Stop {
        let horizon = self.world.settings.phases().stormy;
        let end = self.start_clients(horizon) + horizon;
        let stop = self.drive_until(end, true);

        // The jobs are known only now that the clients have started them.
        let extra = self.world.settings.time_for_jobs(Jobs::extra_time_for_faults);
        if stop == Stop::TimedOut && !extra.is_zero() {
            return self.drive_until(end + extra, true);
        }
        stop
    }

    /// Runs for the calm phase, and beyond it while a request may be waiting for a job's periods.
    fn drive_to_the_end(&mut self) -> Stop {
        let calm = self.world.settings.phases().calm;
        let mut end = self.world.now() + calm;
        loop {
            let stop = self.drive_until(end, true);

            let allowed = self.world.settings.time_for_jobs(Jobs::time_for_a_request);
            end = self.world.state().last_request + allowed;
            if stop != Stop::TimedOut || end <= self.world.now() {
                return stop;
            }
        }
    }

    /// Forwards the revocations of the server's current backend to all clients.
    fn broadcast_revocations(&self) {
        self.server.send_revocations_to(Arc::new(RevocationBroadcast(Arc::downgrade(&self.world))));
    }

    fn report(&self, finding: Finding) {
        self.world.state().findings.push(finding);
    }

    /// Reports that code of a client, or of the server, has just panicked.
    fn report_panic(&self, client: u32, message: String) {
        self.world.trace(Step::Panics { client });
        self.report(Finding::Panicked { client, message });
    }

    /// Ends every fault, and lets no new one begin.
    fn heal_all(&mut self) {
        self.world.trace(Step::FaultPhaseEnded);
        let mut state = self.world.state();
        state.stormy = false;
        let events = state.events.take_faults();
        drop(state);

        for event in events {
            if let Event::Heal(fault, note) = event {
                self.heal(fault, note);
            }
        }
        self.run_commands();
    }

    /// Waits for the store accesses in flight, because they affect the store's final state.
    fn flush_accesses(&mut self) {
        let last = self.world.state().events.last_access();
        if let Some(last) = last {
            self.drive_until(last, false);
        }
    }

    /// Runs until the true instant `end`, or with `stop_when_done` until all clients have finished,
    /// if that is sooner.
    fn drive_until(&mut self, end: Timestamp, stop_when_done: bool) -> Stop {
        let clients = u32::try_from(self.world.state().client_hosts.len()).unwrap_or(u32::MAX);
        loop {
            self.run_commands();
            if stop_when_done && self.is_done() {
                return Stop::Done;
            }

            self.steps_at_instant += 1;
            if self.steps_at_instant > MAX_STEPS_PER_INSTANT.saturating_mul(clients) {
                return Stop::Livelock;
            }

            self.serve_machines();
            let world = &self.world;
            let polled = self.executor.poll_one(|ready| world.choose(ready));
            if polled != Polled::Nobody {
                self.last_poll = world.now();
            }

            match polled {
                Polled::Nobody => {
                    if let Some(stop) = self.advance(end) {
                        return stop;
                    }
                }
                Polled::Ran => {}
                Polled::Ended(task) => self.forget_task(task),
                Polled::Panicked(task, owner) => {
                    let message = panic_words(&*self.executor.take_panic());
                    self.report_panic(client_of(owner), message);
                    self.forget_task(task);
                }
            }
        }
    }

    fn is_done(&self) -> bool {
        self.main_tasks.is_empty()
            && self.world.state().client_hosts.iter().all(|host| !host.will_start)
    }

    /// Removes a finished task from the driver's bookkeeping.
    fn forget_task(&mut self, task: TaskId) {
        let client =
            self.main_tasks.iter().find(|(_, body)| **body == task).map(|(client, _)| *client);
        if let Some(client) = client {
            self.main_tasks.remove(&client);
            self.world.trace(Step::Finishes { client });
        } else {
            self.handlers.retain(|handler| handler.task != task);
        }
    }

    /// Called when no task is ready. Handles the next event or moves time forward, or returns why
    /// it can do neither.
    fn advance(&mut self, end: Timestamp) -> Option<Stop> {
        let now = self.world.now();
        let event = self.world.state().events.pop_due(now);
        if let Some(event) = event {
            self.handle_event(event);
            return None;
        }
        if let Some(deployment) = self.world.deployment.get()
            && deployment.next_event() <= now
        {
            deployment.advance(&self.world);
            return None;
        }

        // A tokio timer may be due before the next event.
        let next = self.next_event();
        if next.is_none_or(|next| next >= self.next_timer_check) {
            if self.tick_while(|at| at == now || at <= end && next.is_none_or(|next| at < next)) {
                return None;
            }
            if self.world.deployment.get().is_some() {
                self.next_timer_check = now + self.world.settings.timer_resolution / 4;
            }
        }

        match next {
            Some(next) if next <= end => {
                self.advance_time_to(next);
                None
            }
            None if self.ticking().next().is_none() => Some(Stop::Idle),
            _ => {
                self.advance_time_to(end);
                Some(Stop::TimedOut)
            }
        }
    }

    /// When the next timer of the simulation or the next event is due.
    fn next_event(&self) -> Option<Timestamp> {
        let timer = self.world.true_clock.next_deadline().filter(|at| *at < Timestamp::MAX);
        let deployment = self.world.deployment.get().map(|deployment| deployment.next_event());
        timer.into_iter().chain(deployment).chain(self.world.state().events.next_due()).min()
    }

    fn advance_time_to(&mut self, at: Timestamp) {
        if at > self.world.now() {
            self.steps_at_instant = 0;
        }
        self.world.true_clock.jump_to(at);
    }

    /// Executes all queued commands.
    fn run_commands(&mut self) {
        loop {
            let command = self.world.state().commands.pop_front();
            let Some(command) = command else { return };

            match command {
                Command::Pause(owner) => self.executor.pause(owner),
                Command::Resume(owner) => self.resume(owner),
                Command::Kill(client) => {
                    self.world.trace(Step::Stops { client });
                    self.kill(client);
                    self.main_tasks.remove(&client);
                }
                Command::Start(client) => self.start_client(client),
                Command::ShutDown { client, grace, note } => {
                    if let Some(machine) = self.machines.get(&client) {
                        let closing = Box::pin(Arc::clone(&self.world).close(client, grace, note));
                        let task = Arc::clone(machine.tokio_context()).wrap(closing);
                        self.executor.spawn(client, task);
                    }
                }
                Command::StopServer { keeps_data } => self.stop_server(keeps_data),
                Command::Inject(injection) => {
                    if let Some(deployment) = self.world.deployment.get() {
                        deployment.inject(&self.world, &injection);
                    }
                }
                Command::Heal(number) => {
                    if let Some(deployment) = self.world.deployment.get() {
                        deployment.heal(&self.world, number);
                    }
                }
                Command::StopChecking => self.server.stop_checking(),
                Command::LoseData => {
                    self.server.lose_data();
                    self.broadcast_revocations();
                }
                Command::FailOver(lost) => {
                    self.server.fail_over(lost);
                    self.broadcast_revocations();
                }
            }
        }
    }

    /// Resumes the tasks of `owner`, and releases the messages that its pause held back.
    fn resume(&mut self, owner: u32) {
        let unsent =
            self.world.state().client_host(owner).map(|host| std::mem::take(&mut host.unsent));
        for UnsentAccess { delay, access } in unsent.unwrap_or_default() {
            if delay.is_zero() {
                self.run_access(access);
            } else {
                let arrival = self.world.now() + delay;
                self.world.state().events.schedule(arrival, Event::DelayedAccess(access));
            }
        }

        // A server that is down stays paused until it restarts.
        if owner != SERVER || self.world.state().server.outages == 0 {
            self.executor.resume(owner);
        }

        if owner == SERVER {
            let mut state = self.world.state();
            let now = self.world.now();
            for event in std::mem::take(&mut state.server.held) {
                state.events.schedule(now, event);
            }
        }
    }

    /// Drops all tasks, calls and claims, even if the code of a client is still running.
    pub(super) fn end(&mut self) {
        let mut state = self.world.state();
        for host in &mut state.client_hosts {
            host.is_up = false;
        }

        let calls = std::mem::take(&mut state.calls);
        // Store accesses may own connections, which refer back to the world. Break that cycle.
        let events = std::mem::take(&mut state.events);
        let unsent: Vec<_> =
            state.client_hosts.iter_mut().map(|host| std::mem::take(&mut host.unsent)).collect();
        drop(state);
        drop((calls, events, unsent));

        let clients = u32::try_from(self.world.state().client_hosts.len()).unwrap_or(u32::MAX);
        for owner in (0..=clients).chain([WARM_UP_CLIENT]) {
            self.kill(owner);
        }
        self.world.forget_claims();
    }
}

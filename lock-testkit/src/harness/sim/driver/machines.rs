//! Starts, runs and ends the tokio runtimes of the clients.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use leasehold::Timestamp;
use smallvec::SmallVec;

use super::Driver;
use crate::{
    execute::panic_words,
    harness::sim::{
        machine::{Machine, Turn, thread::thread_of},
        outcome::{Finding, trace::Step},
        plan::Who,
        server::warm_up,
        world::Event,
    },
};

impl Driver<'_> {
    /// Starts each client now or at its planned time, but within `horizon`. Returns the start of
    /// that window, which is the time of `start all clients`.
    pub(super) fn start_clients(&mut self, horizon: Duration) -> Timestamp {
        let world = Arc::clone(&self.world);
        let start_of = |who| world.now() + world.state().triggers.start_of(who, world.settings.ttl);
        let beginning = start_of(Who::Clients);
        if beginning > world.now() {
            let machine = warm_up::spawn(&world, self.executor.incoming().clone());
            self.machines
                .extend(machine.map(|machine| (warm_up::WARM_UP_CLIENT, Arc::new(machine))));
        }

        let clients = world.state().client_hosts.len();
        for client in (1..).take(clients) {
            let start = start_of(Who::Client(client)).clamp(beginning, beginning + horizon);
            if start > world.now() {
                world.state().events.schedule(start, Event::Start(client));
            } else {
                self.start_client(client);
            }
        }

        beginning
    }

    /// Starts a new process of a client.
    pub(super) fn start_client(&mut self, client: u32) {
        let mut state = self.world.state();
        let Some(host) = state.client_host(client) else { return };
        host.is_up = true;
        host.will_start = false;
        host.listeners = Arc::default();
        if self.world.deployment.get().is_some() {
            // The clock of a real backend begins with its process.
            host.clock.step(i64::MIN);
        }
        let life = host.life;
        let ahead = host.ahead;
        let clock = host.clock.clone();
        drop(state);
        self.world.trace(Step::Starts { client, life, ahead });

        let machine = Arc::new(Machine::new(clock, &self.world.settings));
        let tokio_context = Arc::clone(machine.tokio_context());
        self.machines.insert(client, machine);

        let current = tokio_context.enter();
        let body = (self.body)((self.make_node)(client, life, Arc::clone(&tokio_context)));
        drop(current);
        let task = self.executor.spawn(client, tokio_context.wrap(body));
        self.main_tasks.insert(client, task);
    }

    /// Drops all tasks of a client, or of the server. Their destructors may call `tokio::spawn`.
    pub(super) fn kill(&mut self, owner: u32) {
        let machine = self.machines.remove(&owner);
        let tokio_context = machine.as_ref().map(|machine| Arc::clone(machine.tokio_context()));
        let _current = tokio_context.as_ref().map(|tokio_context| tokio_context.enter());
        let lockers =
            self.world.state().client_host(owner).map(|host| std::mem::take(&mut host.lockers));
        drop(lockers);

        for id in [owner, thread_of(owner)] {
            // A task whose destructor panics is still removed, so this loop ends.
            while let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.executor.drop_all_of(id)))
            {
                self.report_panic(owner, panic_words(&*panic));
            }
        }

        for message in machine.iter().flat_map(|machine| machine.take_panics()) {
            self.report_panic(owner, message);
        }
        drop(machine);
    }

    /// Runs blocking work, reports panics, and queues a turn for each runtime with a ready task.
    pub(super) fn serve_machines(&mut self) {
        for (client, machine) in &self.machines {
            if machine.has_blocking_work()
                && !self.executor.is_paused(*client)
                && !self.executor.expecting_other_threads(|| machine.run_blocking())
            {
                self.world.state().findings.insert(0, Finding::Thread);
            }
            for message in machine.take_panics() {
                self.report_panic(*client, message);
            }
            if let Some(turn) = machine.queue_turn() {
                self.executor.spawn(*client, turn);
            }
        }
    }

    /// The machines that are not paused, and have code that may be waiting for a tokio timer.
    pub(super) fn ticking(&self) -> impl Iterator<Item = &Arc<Machine>> {
        let ticks = |(client, machine): &(&u32, &Arc<Machine>)| {
            (self.main_tasks.contains_key(client) || machine.has_tasks())
                && !self.executor.is_paused(**client)
        };
        self.machines.iter().filter(ticks).map(|(_, machine)| machine)
    }

    /// Advances time from one machine's tick to the next, until a task is woken or `allowed`
    /// rejects the instant. Returns whether there was a tick.
    ///
    /// This is a fast path. Most steps of a run are ticks, and one that wakes no task does not
    /// affect the other machines.
    pub(super) fn tick_while(&mut self, allowed: impl Fn(Timestamp) -> bool) -> bool {
        let mut now = self.world.now();
        let mut steps_at_instant = self.steps_at_instant;
        let mut ticked = false;
        let mut ticks: SmallVec<_, 8> =
            self.ticking().map(|machine| (machine.next_tick().max(now), machine)).collect();

        // Ties go to the client with the lowest number.
        while let Some((at, machine)) = ticks.iter_mut().min_by_key(|(at, _)| *at)
            && allowed(*at)
        {
            steps_at_instant = if *at > now { 1 } else { steps_at_instant + u32::from(ticked) };
            now = *at;
            ticked = true;
            self.world.true_clock.jump_to(now);

            if machine.turn() == Turn::Ran
                || self.executor.has_woken()
                || self.machines.values().any(|machine| machine.has_woken())
            {
                break;
            }
            *at = machine.next_tick().max(now);
        }

        drop(ticks);
        self.steps_at_instant = steps_at_instant;
        ticked
    }

    /// Returns when a task last ran, if the clients have long been idle and no event or timer is
    /// pending. They must then be waiting for something outside the simulation.
    pub(super) fn idle_since(&self) -> Option<Timestamp> {
        let idle = self.machines.values().map(|machine| machine.idle()).min()?;
        let calm = self.world.settings.phases().calm;
        (self.next_event().is_none() && idle > calm / 2).then_some(self.last_poll)
    }
}

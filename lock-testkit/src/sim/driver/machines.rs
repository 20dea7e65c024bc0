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
    sim::{
        first_use,
        machine::{Machine, Turn},
        outcome::Finding,
        plan::Who,
        thread::thread_of,
        trace::Step,
        world::Event,
    },
};

impl Driver<'_> {
    /// Starts each client now, or when the plan says, but within `horizon`. Returns the instant
    /// from which that counts: the time of `start all clients`.
    pub(super) fn start_clients(&mut self, horizon: Duration) -> Timestamp {
        let world = Arc::clone(&self.world);
        let start_of = |who| world.now() + world.state().armed.start_of(who, world.settings.ttl);
        let beginning = start_of(Who::Clients);
        if beginning > world.now() {
            let machine = first_use::spawn(&world, self.executor.incoming().clone());
            self.machines.extend(machine.map(|it| (first_use::FIRST_USER, Arc::new(it))));
        }
        let clients = world.state().links.len();
        for client in (1..).take(clients) {
            let start = start_of(Who::Client(client)).clamp(beginning, beginning + horizon);
            if start > world.now() {
                world.state().events.put(start, Event::Start(client));
            } else {
                self.begin(client);
            }
        }
        beginning
    }

    /// Starts the code of a client, and its machine if that is down.
    pub(super) fn begin(&mut self, client: u32) {
        let mut state = self.world.state();
        let Some(link) = state.link(client) else { return };
        (link.up, link.returns) = (true, false);
        link.listeners = Arc::default();
        if self.world.deployment.get().is_some() {
            // The clock of a real backend begins with its process.
            link.clock.step(i64::MIN);
        }
        let (life, clock, ahead) = (link.life, link.clock.clone(), link.ahead);
        drop(state);
        self.world.step(Step::Begins { client, life, ahead });
        let machine = Arc::new(Machine::new(clock, &self.world.settings));
        let host = Arc::clone(machine.host());
        self.machines.insert(client, machine);
        let current = host.enter();
        let body = (self.body)((self.make)(client, life, Arc::clone(&host)));
        drop(current);
        let task = self.executor.spawn(client, host.of(body));
        self.bodies.insert(client, task);
    }

    /// Drops all tasks of a client, or of the server. Their destructors may call `tokio::spawn`.
    pub(super) fn kill(&mut self, owner: u32) {
        let machine = self.machines.remove(&owner);
        let host = machine.as_ref().map(|machine| Arc::clone(machine.host()));
        let _current = host.as_ref().map(|host| host.enter());
        let lockers = self.world.state().link(owner).map(|link| std::mem::take(&mut link.lockers));
        drop(lockers);
        for of in [owner, thread_of(owner)] {
            // A task whose destructor panics is gone too, so each round has fewer.
            while let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.executor.drop_all_of(of)))
            {
                self.report(Finding::Panicked { client: owner, message: panic_words(&*panic) });
            }
        }
        for message in machine.iter().flat_map(|machine| machine.take_panics()) {
            self.report(Finding::Panicked { client: owner, message });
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
                self.report(Finding::Panicked { client: *client, message });
            }
            if let Some(turn) = machine.wanted_turn() {
                self.executor.spawn(*client, turn);
            }
        }
    }

    /// The machines that are not paused, and have code that may wait for a timer of tokio.
    pub(super) fn ticking(&self) -> impl Iterator<Item = &Arc<Machine>> {
        let ticks = |(client, machine): &(&u32, &Arc<Machine>)| {
            (self.bodies.contains_key(client) || machine.has_tasks())
                && !self.executor.is_paused(**client)
        };
        self.machines.iter().filter(ticks).map(|(_, machine)| machine)
    }

    /// Moves time from one look at a machine's timers to the next, until a task is woken or
    /// `allowed` refuses the instant. Returns whether there was a look.
    ///
    /// Most of a run is such looks, and one that wakes nobody changes nothing for the others.
    pub(super) fn tick_while(&mut self, allowed: impl Fn(Timestamp) -> bool) -> bool {
        let (mut now, mut busy, mut ticked) = (self.world.now(), self.busy, false);
        let mut ticks: SmallVec<[_; 8]> =
            self.ticking().map(|machine| (machine.next_tick().max(now), machine)).collect();
        // Of the machines that are due at one instant, the first comes first.
        while let Some((at, machine)) = ticks.iter_mut().min_by_key(|(at, _)| *at)
            && allowed(*at)
        {
            busy = if *at > now { 1 } else { busy + u32::from(ticked) };
            (now, ticked) = (*at, true);
            self.world.truth.jump_to(now);
            if machine.turn() == Turn::Ran
                || self.executor.has_woken()
                || self.machines.values().any(|machine| machine.has_woken())
            {
                break;
            }
            *at = machine.next_tick().max(now);
        }
        drop(ticks);
        self.busy = busy;
        ticked
    }

    /// Since when nothing has run, if no timer or message of the simulation is left either. What
    /// the clients then wait for is outside the simulation.
    pub(super) fn idle_since(&self) -> Option<Timestamp> {
        let idle = self.machines.values().map(|machine| machine.idle()).min()?;
        let (_, calm) = self.world.settings.phases();
        (self.next_event().is_none() && idle > calm / 2).then_some(self.last_poll)
    }
}

//! Handles one event: a message arrives, or a fault begins or ends.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use leasehold::Clock as _;

use super::Driver;
use crate::{
    execute::panic_words,
    sim::{
        message::Reply,
        outcome::Finding,
        trace::Step,
        world::{Errand, Event, Letter, Over, SERVER},
    },
};

impl Driver<'_> {
    pub(super) fn happen(&mut self, event: Event) {
        match event {
            Event::Start(client) => self.begin(client),
            Event::Arrive(letter) => self.arrive(letter),
            Event::Hear { client, call, reply } => self.world.hear(client, call, reply),
            Event::Gone { client, call, epoch } => {
                if self.reaches_server(client, epoch) {
                    self.hang_up(|of| of == (client, call));
                }
            }
            Event::Closed { client, last_call, epoch } => {
                if self.reaches_server(client, epoch) {
                    self.hang_up(|(of, call)| of == client && call <= last_call);
                }
            }
            Event::Missed { call } => self.world.break_calls(|lost, _| lost == call),
            Event::Revoked { client, id } => {
                let mut state = self.world.state();
                let link = state.link(client).filter(|link| link.up && link.cuts == 0);
                let listeners = link.map(|link| Arc::clone(&link.listeners));
                drop(state);
                if let Some(listeners) = listeners {
                    listeners.notify_revoked(id);
                }
            }
            Event::Unconfirmed { client, id, lease } => {
                self.world.step(Step::Unconfirmed { client, lease });
                let listeners = self.world.state().link(client).map(|it| Arc::clone(&it.listeners));
                listeners.inspect(|listeners| listeners.notify_unconfirmed(id));
            }
            Event::Fault(place, client) => self.world.strike_timed(place, client),
            Event::Over(over, note) => self.over(over, note),
            Event::Claim(number) => {
                self.world.look_at_claim(number, |key, token| match self.world.deployment.get() {
                    Some(deployment) => deployment.live_tokens().contains(&token),
                    None => self.server.has(key, token),
                });
            }
            Event::Errand(errand) => self.run_errand(errand),
        }
    }

    pub(super) fn run_errand(&self, Errand { client, name, work }: Errand) {
        self.world.step(Step::Errand { client, name });
        if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
            self.report(Finding::Panicked { client, message: panic_words(&*panic) });
        }
    }

    /// Whether a message that this client sent in this epoch can reach the server now. Every
    /// restart of the server begins a new epoch.
    fn reaches_server(&self, client: u32, epoch: u32) -> bool {
        let mut state = self.world.state();
        let up = state.host.downs == 0 && state.host.epoch == epoch;
        up && state.link(client).is_some_and(|link| link.cuts == 0)
    }

    /// Drops the work of the server on these calls, each named by its client and its number.
    fn hang_up(&mut self, which: impl Fn((u32, u64)) -> bool) {
        let (gone, stays) = std::mem::take(&mut self.handlers)
            .into_iter()
            .partition(|(client, call, _)| which((*client, *call)));
        self.handlers = stays;
        let gone: BTreeSet<_> = gone;
        for (_, _, task) in gone {
            self.executor.drop_task(task);
        }
    }

    fn arrive(&mut self, letter: Letter) {
        let now = self.world.now().as_nanos();
        let mut state = self.world.state();
        if state.host.pauses > 0 {
            state.host.held.push(Event::Arrive(letter));
            return;
        }
        if state.link(letter.client).is_none_or(|link| link.cuts > 0) {
            return state.lose(now, letter.call);
        }
        if state.host.downs > 0 || state.host.epoch != letter.epoch {
            state.lose(now, letter.call);
            drop(state);
            return self.world.break_calls(|call, _| call == letter.call);
        }
        state.trace.add(now, Step::Arrives { call: letter.call });
        drop(state);
        self.handle(letter);
    }

    fn handle(&mut self, letter: Letter) {
        let (came, asked) = (self.world.server_clock.now(), self.world.now());
        let client = usize::try_from(letter.client).unwrap_or(1);
        let mut handling = self.server.handle(client, letter.ask.clone(), letter.within);
        let world = Arc::clone(&self.world);
        let letter_of = (letter.client, letter.call);
        // This first poll hands the request to the backend, which answers most requests at once.
        let poll = handling.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let done =
            move |answer| world.answer(&letter, asked, Reply { answer, came, holders: Vec::new() });
        match poll {
            Poll::Ready(answer) => done(answer),
            Poll::Pending => {
                let task =
                    self.executor.spawn(SERVER, Box::pin(async move { done(handling.await) }));
                self.handlers.insert((letter_of.0, letter_of.1, task));
            }
        }
    }

    pub(super) fn over(&mut self, over: Over, note: usize) {
        let healed = if let Over::Partition(cut) = &over { cut.clone() } else { Vec::new() };
        self.world.over(over, note);
        let connected =
            |client: u32| self.world.state().link(client).is_some_and(|link| link.cuts == 0);
        let healed: Vec<_> = healed.into_iter().filter(|client| connected(*client)).collect();
        self.world.break_calls(|_, open| open.lost && healed.contains(&open.client));
    }
}

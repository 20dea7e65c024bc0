//! How the process of a client ends: in a crash, or in a shutdown.

use std::{sync::Arc, time::Duration};

use futures::future::{join, join_all};
use leasehold::Clock as _;

use super::world::{Event, Order, Over, State, World};

impl World {
    pub(super) fn crash(
        &self,
        state: &mut State,
        client: u32,
        down: Option<Duration>,
        words: &Arc<str>,
    ) {
        let Some(link) = state.link(client).filter(|link| link.up) else { return };
        link.returns = down.is_some();
        self.end_process(state, client);
        let note = self.note(state, Arc::clone(words), Some(client), down.unwrap_or(Duration::MAX));
        if let Some(down) = down {
            state.events.put(self.now() + down, Event::Over(Over::Crash(client), note));
        }
    }

    /// Begins the shutdown of a client, as a SIGTERM does.
    pub(super) fn shut_down(
        &self,
        state: &mut State,
        client: u32,
        grace: Duration,
        words: &Arc<str>,
    ) {
        let Some(link) = state.link(client).filter(|link| link.up && !link.is_closing) else {
            return;
        };
        link.is_closing = true;
        link.returns = true;
        let note = self.note(state, Arc::clone(words), Some(client), grace);
        state.orders.push_back(Order::ShutDown { client, grace, note });
    }

    /// The task of a client that shuts its lockers down, and then has its process replaced.
    pub(super) async fn close(self: Arc<Self>, client: u32, grace: Duration, note: usize) {
        let parts = self.state().link(client).map(|it| (it.clock.clone(), it.lockers.clone()));
        let Some((clock, lockers)) = parts else { return };
        let shutdowns = join_all(lockers.iter().map(|locker| locker.shutdown(grace)));
        join(shutdowns, clock.sleep_until(clock.now() + grace)).await;
        let mut state = self.state();
        // A fault that was aimed at one of the releases may have crashed the client.
        if state.link(client).is_some_and(|link| link.is_closing) {
            self.end_process(&mut state, client);
            state.events.put(self.now(), Event::Over(Over::Crash(client), note));
        }
    }

    fn end_process(&self, state: &mut State, client: u32) {
        let closed = Event::Closed { client, last_call: state.next_call, epoch: state.host.epoch };
        let Some(link) = state.link(client) else { return };
        link.up = false;
        link.is_closing = false;
        link.life += 1;
        let reachable = link.cuts == 0;
        let at = self.now().max(link.last_request);
        state.calls.retain(|_, open| open.client != client);
        state.orders.push_back(Order::Kill(client));
        if reachable {
            let at = at + state.latency(self.settings.latency);
            state.events.put(at, closed);
        }
    }
}

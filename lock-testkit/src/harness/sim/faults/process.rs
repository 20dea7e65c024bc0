//! The faults that end a client's process: crashes and graceful shutdowns.

use std::{sync::Arc, time::Duration};

use futures::future::{join, join_all};
use leasehold::Clock as _;

use crate::harness::sim::world::{ActiveFault, Command, Event, State, World};

impl World {
    /// Kills a client's process. A new one starts after `down`, or never if that is `None`.
    pub(in crate::harness::sim) fn crash(
        &self,
        state: &mut State,
        client: u32,
        down: Option<Duration>,
        description: &Arc<str>,
    ) {
        let Some(host) = state.client_host(client).filter(|host| host.is_up) else { return };
        host.will_start = down.is_some();
        self.end_process(state, client);

        let note = self.record_fault(
            state,
            Arc::clone(description),
            Some(client),
            down.unwrap_or(Duration::MAX),
        );
        if let Some(down) = down {
            state.events.schedule(self.now() + down, Event::Heal(ActiveFault::Crash(client), note));
        }
    }

    /// Begins the shutdown of a client, as a SIGTERM does.
    pub(in crate::harness::sim) fn shut_down(
        &self,
        state: &mut State,
        client: u32,
        grace: Duration,
        description: &Arc<str>,
    ) {
        let Some(host) = state.client_host(client).filter(|host| host.is_up && !host.is_closing)
        else {
            return;
        };
        host.is_closing = true;
        host.will_start = true;

        let note = self.record_fault(state, Arc::clone(description), Some(client), grace);
        state.commands.push_back(Command::ShutDown { client, grace, note });
    }

    /// The shutdown task: shuts the client's lockers down, waits out `grace`, and restarts the
    /// process.
    pub(in crate::harness::sim) async fn close(
        self: Arc<Self>,
        client: u32,
        grace: Duration,
        note: usize,
    ) {
        let parts =
            self.state().client_host(client).map(|host| (host.clock.clone(), host.lockers.clone()));
        let Some((clock, lockers)) = parts else { return };

        let shutdowns = join_all(lockers.iter().map(|locker| locker.shutdown(grace)));
        join(shutdowns, clock.sleep_until(clock.now() + grace)).await;

        let mut state = self.state();
        // A fault triggered by one of the releases may have crashed the client meanwhile.
        if state.client_host(client).is_some_and(|host| host.is_closing) {
            self.end_process(&mut state, client);
            state.events.schedule(self.now(), Event::Heal(ActiveFault::Crash(client), note));
        }
    }

    fn end_process(&self, state: &mut State, client: u32) {
        let closed = Event::ConnectionClosed {
            client,
            last_call: state.last_call,
            epoch: state.server.epoch,
        };
        let Some(host) = state.client_host(client) else { return };
        host.is_up = false;
        host.is_closing = false;
        host.life += 1;
        let reachable = host.partitions == 0;
        let at = self.now().max(host.last_request);

        state.calls.retain(|_, pending| pending.client != client);
        state.commands.push_back(Command::Kill(client));

        // The server sees the connection close after the requests that are still in flight.
        if reachable {
            let at = at + state.random_latency(self.settings.latency);
            state.events.schedule(at, closed);
        }
    }
}

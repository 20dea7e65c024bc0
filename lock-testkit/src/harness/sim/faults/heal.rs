//! Heals faults when their time is up. Faults can overlap, so a host recovers only when its last
//! one ends.

use std::sync::Arc;

use crate::harness::sim::{
    machine::thread::thread_of,
    outcome::trace::Step,
    world::{ActiveFault, Command, World},
};

impl World {
    /// Ends a fault. `number` is its index in the run's fault notes.
    pub(in crate::harness::sim) fn heal(&self, fault: ActiveFault, number: usize) {
        let now = self.now();
        let mut state = self.state();
        let state = &mut *state;

        if let Some(note) = state.fault_notes.get_mut(number) {
            note.to_ns = now.as_nanos();
            state.trace.add(now.as_nanos(), Step::FaultEnded(Arc::clone(&note.words)));
        }

        match fault {
            ActiveFault::Pause(owner) => {
                let pauses = match state.client_host(owner) {
                    Some(host) => &mut host.pauses,
                    None => &mut state.server.pauses,
                };
                *pauses -= 1;

                if *pauses == 0 {
                    state.commands.push_back(Command::Resume(thread_of(owner)));
                    if state.client_host(owner).is_none_or(|host| host.blocks == 0) {
                        state.commands.push_back(Command::Resume(owner));
                    }
                }
            }
            ActiveFault::Block(client) => {
                let Some(host) = state.client_host(client) else { return };
                host.blocks -= 1;
                if host.blocks == 0 && host.pauses == 0 {
                    state.commands.push_back(Command::Resume(client));
                }
            }
            ActiveFault::Deployment => state.commands.push_back(Command::Heal(number)),
            ActiveFault::Partition(clients) => {
                for client in clients {
                    if let Some(host) = state.client_host(client) {
                        host.partitions -= 1;
                    }
                }
            }
            ActiveFault::Crash(client) => state.commands.push_back(Command::Start(client)),
            ActiveFault::Restart => state.server.outages -= 1,
        }

        if !state.server.is_halted() {
            state.server.departures.resume(now);
        }
    }
}

//! Ends faults.

use std::sync::Arc;

use super::{
    thread::thread_of,
    trace::Step,
    world::{Order, Over, World},
};

impl World {
    /// Ends a fault.
    pub(super) fn over(&self, over: Over, number: usize) {
        let now = self.now();
        let mut state = self.state();
        let state = &mut *state;
        if let Some(note) = state.notes.get_mut(number) {
            note.to_ns = now.as_nanos();
            state.trace.add(now.as_nanos(), Step::Over(Arc::clone(&note.words)));
        }
        match over {
            Over::Pause(owner) => {
                let pauses = match state.link(owner) {
                    Some(link) => &mut link.pauses,
                    None => &mut state.host.pauses,
                };
                *pauses -= 1;
                if *pauses == 0 {
                    state.orders.push_back(Order::Resume(thread_of(owner)));
                    if state.link(owner).is_none_or(|link| link.blocks == 0) {
                        state.orders.push_back(Order::Resume(owner));
                    }
                }
            }
            Over::Block(client) => {
                let Some(link) = state.link(client) else { return };
                link.blocks -= 1;
                if link.blocks == 0 && link.pauses == 0 {
                    state.orders.push_back(Order::Resume(client));
                }
            }
            Over::Strike => state.orders.push_back(Order::Heal(number)),
            Over::Partition(cut) => {
                for client in cut {
                    if let Some(link) = state.link(client) {
                        link.cuts -= 1;
                    }
                }
            }
            Over::Crash(client) => state.orders.push_back(Order::Begin(client)),
            Over::Restart => state.host.downs -= 1,
        }
    }
}

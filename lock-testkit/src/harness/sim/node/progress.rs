//! Keeps the [record](AccessRecord) of a store access up to date while its caller awaits it.

use std::{sync::Arc, thread};

use super::Node;
use crate::harness::sim::outcome::{
    accesses::{AccessRecord, Caller, Ending, Tick},
    trace::{Origin, Step},
};

/// An access in progress. Dropping this records how it ended for its caller.
pub(super) struct Progress<'a> {
    node: &'a Node,
    caller: Caller,
    pub(super) name: Arc<str>,
    pub(super) origin: Origin,
    /// The index of its record. It has none if its process had already ended.
    pub(super) index: Option<usize>,
    /// Whether the trace gets a step if the caller drops the access now.
    pub(super) is_awaiting_response: bool,
    /// Set once the caller has a result.
    ending: Option<Ending>,
}

impl<'a> Progress<'a> {
    /// Records that the client is about to reach the point of an access.
    pub(super) fn begin(node: &'a Node, name: &str, origin: Origin) -> Self {
        let name = Arc::from(name);
        let mut state = node.world.state();
        let now = state.trace.tick(node.world.now().as_nanos());
        let caller = state.current_caller();

        let record = AccessRecord {
            client: node.client,
            life: node.life,
            caller,
            name: Arc::clone(&name),
            origin: origin.clone(),
            held: state.relied_on((node.client, node.life, caller)),
            reached: now,
            prepared: now,
            is_request_lost: false,
            is_reply_lost: false,
            sent: None,
            executed: None,
            end: None,
        };
        let index = state.is_alive(node.client, node.life).then(|| state.trace.add_access(record));
        Self { node, caller, name, origin, index, is_awaiting_response: false, ending: None }
    }

    /// The leases on which the access relies if it is sent now.
    pub(super) fn leases(&self) -> Vec<u32> {
        let Node { world, client, life, .. } = self.node;
        let mut state = world.state();
        state.expire_leases(world.now());
        state.relied_on((*client, *life, self.caller))
    }

    /// Changes the record. `change` also gets the present moment.
    pub(super) fn update(&self, change: impl FnOnce(&mut AccessRecord, Tick)) {
        let mut state = self.node.world.state();
        let now = state.trace.tick(self.node.world.now().as_nanos());
        if let Some(record) = self.index.and_then(|index| state.trace.access_mut(index)) {
            change(record, now);
        }
    }

    pub(super) fn end(mut self, ending: Ending) {
        self.ending = Some(ending);
    }

    /// Why the access is dropped without a result, or `None` if the run is over.
    fn interruption(&self) -> Option<Ending> {
        let mut state = self.node.world.state();
        let host = state.client_host(self.node.client)?;
        if host.life != self.node.life {
            return Some(Ending::Killed);
        }
        host.is_up.then(|| if thread::panicking() { Ending::Unwound } else { Ending::Dropped })
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        let Some(ending) = self.ending.or_else(|| self.interruption()) else { return };
        self.update(|record, now| record.end = Some((now, ending)));

        if ending == Ending::Dropped && self.is_awaiting_response {
            let name = Arc::clone(&self.name);
            self.node.world.trace(Step::AccessDropped { client: self.node.client, name });
        }
    }
}

//! Packs the operations that the sender has selected into script calls.
//!
//! Consecutive acquires and releases form a *group*, which is one call of `group.lua`. Any other
//! operation is sent alone, as a call of its own script. The entry point is [`Packer`].

use std::{collections::VecDeque, vec};

use futures::future::MaybeDone;
use leasehold::Timestamp;

use super::{
    backlog::{Backlog, Entry, Packing},
    operation::{Operation, ResponseFuture},
    window::{Load, MAX_LIGHT_LOAD},
};
use crate::scripts::Op;

/// A script call that is queued on the socket or awaits its response.
pub(super) struct ScriptCall<'a> {
    /// The operations of a group, or the only one.
    pub(super) operations: Vec<Operation>,
    pub(super) packing: Packing,
    pub(super) sent: Timestamp,
    pub(super) response: MaybeDone<ResponseFuture<'a>>,
    /// Whether the call contains a release and may fail with `NOSCRIPT`. Nothing is sent until it
    /// has its response, since the call of a cached script would overtake the resent release.
    pub(super) is_barrier: bool,
    /// The load on the connection when the call was sent.
    pub(super) load: Load,
}

/// Divides a sequence of operations into script calls.
pub(super) struct Packer {
    entries: vec::IntoIter<Entry>,
    group_size: usize,
    /// `group.lua` is only for an open epoch, so during a quarantine every operation is sent alone.
    is_epoch_open: bool,
}

/// The operations for one script call.
pub(super) enum Packed {
    Group(Vec<Operation>),
    Alone(Operation),
}

impl Packer {
    pub(super) fn new(mut entries: Vec<Entry>, max_group_size: usize, is_epoch_open: bool) -> Self {
        // An `Operation::Script` is sent alone, and would split a group. It may be overtaken, so it
        // moves to the end. Renewals are urgent, and keep their place.
        move_to_end(&mut entries, |entry| match &entry.operation {
            Operation::Script(script, _) => script.op != Op::Extend,
            Operation::Acquire(..) | Operation::Release(..) => false,
        });

        // Use as few groups as possible, and give them equal sizes.
        let group_count = entries.len().div_ceil(max_group_size);
        let group_size = entries.len().div_ceil(group_count);
        Self { entries: entries.into_iter(), group_size, is_epoch_open }
    }

    /// Takes the operations for the next call. Those whose callers are gone are dropped, and
    /// reported to `backlog`.
    pub(super) fn next_call(&mut self, backlog: &Backlog) -> Option<Packed> {
        let mut group = Vec::new();
        loop {
            let next_is_grouped = self.next_is_grouped();
            let is_group_complete = !next_is_grouped || group.len() == self.group_size;
            if !group.is_empty() && is_group_complete {
                return Some(Packed::Group(group));
            }

            let operation = self.entries.next()?.operation;
            if !operation.try_mark_sent() {
                backlog.record_unsent(1);
            } else if next_is_grouped {
                group.reserve_exact(self.group_size - group.len());
                group.push(operation);
            } else {
                return Some(Packed::Alone(operation));
            }
        }
    }

    /// The entries that are in no call yet.
    pub(super) fn into_remaining(self) -> Vec<Entry> {
        self.entries.collect()
    }

    fn next_is_grouped(&self) -> bool {
        let next = self.entries.as_slice().first();
        self.is_epoch_open && next.is_some_and(|entry| entry.packing == Packing::Grouped)
    }
}

/// The load on the connection once these operations have joined the calls in flight.
pub(super) fn load_with(operations: &[Operation], in_flight: &VecDeque<ScriptCall<'_>>) -> Load {
    // Each call has at least one operation, so further calls can't change the result.
    let calls_ahead = in_flight.iter().take(MAX_LIGHT_LOAD);
    let operations_ahead: usize = calls_ahead.map(|call| call.operations.len()).sum();
    Load::of(operations_ahead + operations.len())
}

/// Stably moves the items for which `goes_last` holds to the end. They are usually there already,
/// and checking that first avoids the sort's allocation.
pub(super) fn move_to_end<T>(all: &mut [T], goes_last: impl Fn(&T) -> bool) {
    if !all.is_sorted_by_key(&goes_last) {
        all.sort_by_key(goes_last);
    }
}

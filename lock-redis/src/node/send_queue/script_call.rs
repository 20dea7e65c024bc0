//! Packs the operations that the sender has selected into script calls, and starts those calls.
//!
//! Consecutive acquires and releases form a *group*, which is one call of `group.lua`. Any other
//! operation is sent alone, as a call of its own script. The entry point is
//! [`Sender::send_until_barrier`].

use std::{collections::VecDeque, sync::atomic::Ordering, task::Context, vec};

use futures::{
    FutureExt as _,
    future::{MaybeDone, maybe_done},
};
use leasehold::Timestamp;

use super::{
    backlog::{Backlog, Entry, Packing},
    group,
    operation::{Operation, ResponseFuture},
    sender::Sender,
    window::{Load, MAX_LIGHT_LOAD},
};
use crate::{args::Record, scripts::Op};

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
struct Packer {
    entries: vec::IntoIter<Entry>,
    group_size: usize,
    /// `group.lua` is only for an open epoch, so during a quarantine every operation is sent alone.
    is_epoch_open: bool,
}

/// The operations for one script call.
enum Packed {
    Group(Vec<Operation>),
    Alone(Operation),
}

impl Sender {
    /// Starts the calls for these entries, and appends them to `in_flight`. Stops after a
    /// [barrier](ScriptCall::is_barrier), and returns the entries behind it.
    pub(super) fn send_until_barrier<'a>(
        &'a self,
        entries: Vec<Entry>,
        in_flight: &mut VecDeque<ScriptCall<'a>>,
        context: &mut Context<'_>,
    ) -> Vec<Entry> {
        let now = self.connection.runtime().now();
        let epoch = self.connection.epoch();
        let is_epoch_open = epoch.is_open();

        if self.connection.is_broken() {
            self.backlog.record_unsent(entries.len());
            let error = self.connection.why_unsent();
            entries.into_iter().for_each(|entry| entry.operation.fail(error.clone()));
            return Vec::new();
        }

        let mut packer = Packer::new(entries, self.backlog.max_group_size, is_epoch_open);
        while let Some(packed) = packer.next_call(&self.backlog) {
            let mut call = match packed {
                Packed::Group(group) => self.group_call(group, epoch.record_head(), now, in_flight),
                Packed::Alone(operation) => self.single_call(operation, now, in_flight),
            };
            let _sent_by_its_first_poll = call.response.poll_unpin(context);

            let is_barrier = call.is_barrier;
            in_flight.push_back(call);
            if is_barrier {
                return packer.entries.collect();
            }
        }
        Vec::new()
    }

    fn single_call(
        &self,
        operation: Operation,
        sent: Timestamp,
        in_flight: &VecDeque<ScriptCall<'_>>,
    ) -> ScriptCall<'_> {
        let is_barrier = match &operation {
            Operation::Release(release, _) => !self.connection.has_script(release.op()),
            Operation::Acquire(..) | Operation::Script(..) => false,
        };
        let response = maybe_done(operation.send(&self.connection, &self.server, sent));

        let operations = vec![operation];
        let load = load_with(&operations, in_flight);
        ScriptCall { operations, packing: Packing::Alone, sent, response, is_barrier, load }
    }

    fn group_call(
        &self,
        mut operations: Vec<Operation>,
        record_head: &str,
        sent: Timestamp,
        in_flight: &VecDeque<ScriptCall<'_>>,
    ) -> ScriptCall<'_> {
        // Releases go first, so that an acquire in the same group finds a released key free.
        move_to_end(&mut operations, |operation| !operation.is_release());

        let in_bulk = self.should_write_in_bulk(&operations);
        let op = if in_bulk { Op::GroupInBulk } else { Op::Group };
        // Several acquires in bulk create records without a Redis TTL, which `node/sweep.rs` must
        // then look for.
        let acquires = operations.iter().filter(|operation| !operation.is_release()).count();
        self.server.wrote_in_bulk.fetch_or(in_bulk && acquires > 1, Ordering::Relaxed);

        let channel = &self.server.process.channel;
        let response =
            maybe_done(group::send(&operations, op, &self.connection, record_head, channel, sent));
        let is_barrier =
            !self.connection.has_script(op) && operations.iter().any(Operation::is_release);
        let load = load_with(&operations, in_flight);
        ScriptCall { operations, packing: Packing::Grouped, sent, response, is_barrier, load }
    }

    /// Whether a group reads and writes all its records with single commands, such as `MGET`. That
    /// pays off only if most of the records are deleted on release.
    fn should_write_in_bulk(&self, group: &[Operation]) -> bool {
        if !self.allows_bulk || group.len() <= 1 {
            return false;
        }

        let has_quarantine = self.server.registration.is_some();
        let is_deleted_on_release = |operation: &&Operation| match operation {
            Operation::Acquire(acquiring, _) => has_quarantine && acquiring.args.needs_no_record(),
            Operation::Release(release, _) => matches!(release.record, Record::AsGranted(_)),
            Operation::Script(..) => false,
        };
        group.iter().filter(is_deleted_on_release).count() * 2 > group.len()
    }
}

impl Packer {
    fn new(mut entries: Vec<Entry>, max_group_size: usize, is_epoch_open: bool) -> Self {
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
    fn next_call(&mut self, backlog: &Backlog) -> Option<Packed> {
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

    fn next_is_grouped(&self) -> bool {
        let next = self.entries.as_slice().first();
        self.is_epoch_open && next.is_some_and(|entry| entry.packing == Packing::Grouped)
    }
}

/// The load on the connection once these operations have joined the calls in flight.
fn load_with(operations: &[Operation], in_flight: &VecDeque<ScriptCall<'_>>) -> Load {
    // Each call has at least one operation, so further calls can't change the result.
    let calls_ahead = in_flight.iter().take(MAX_LIGHT_LOAD);
    let operations_ahead: usize = calls_ahead.map(|call| call.operations.len()).sum();
    Load::of(operations_ahead + operations.len())
}

/// Stably moves the items for which `goes_last` holds to the end. They are usually there already,
/// and checking that first avoids the sort's allocation.
fn move_to_end<T>(all: &mut [T], goes_last: impl Fn(&T) -> bool) {
    if !all.is_sorted_by_key(&goes_last) {
        all.sort_by_key(goes_last);
    }
}

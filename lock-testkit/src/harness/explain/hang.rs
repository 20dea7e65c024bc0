//! Says what a client that never finished is waiting for, and what it holds.

use std::fmt::Debug;

use super::{Story, facts::Lease, lock::Wait, names::key_lists};
use crate::harness::{
    Called,
    sim::{Caller, KeyList, quote_debug},
};

impl Story<'_> {
    /// One line for each unfinished request of the client. The last also covers its tasks.
    pub(super) fn hang_of<Op: Debug, Out>(&self, client: u32, calls: &[Called<Op, Out>]) -> String {
        let mut waits = self.lock.waits(&self.facts, self.end());
        waits.retain(|wait| wait.first.client == client);

        // A request of an earlier process never finishes either.
        let start_ns = self.facts.starts(client).next_back().map_or(0, |(_, start)| start.at_ns);
        let is_open = |call: &Called<Op, Out>| {
            call.client == client && call.from.at_ns >= start_ns && call.to.is_none()
        };

        let mut lines = Vec::new();
        for (index, call) in calls.iter().enumerate().filter(|(_, call)| is_open(call)) {
            lines.push(format!(
                "Client {client}'s request {} started at {:?} and never finished.{}",
                quote_debug(&call.op),
                self.facts.rounding.instant(call.from.at_ns),
                self.state_of(client, Caller::Request(index), &waits),
            ));
        }
        if lines.is_empty() {
            lines.push(format!(
                "Client {client} has no request in flight: it is starting, stopping or between \
                 requests.{}",
                self.state_of(client, Caller::Other, &waits),
            ));
        }

        let mut words = lines.join("\n") + &self.state_of_tasks(client, &waits);
        let is_finished = |caller| matches!(caller, Caller::Request(index) if !calls.get(index).is_some_and(is_open));
        let left = key_lists(self.kept_keys(client, is_finished));
        if !left.is_empty() {
            words +=
                &format!(" That client still holds {left}, acquired by a request that has ended.");
        }
        words
    }

    /// What one caller is waiting for, and what it holds. Follows another sentence.
    fn state_of(&self, client: u32, caller: Caller, waits: &[Wait<'_>]) -> String {
        let facts = &self.facts;
        let own = facts.records.iter().copied().filter(|record| {
            (record.client, record.caller) == (client, caller)
                && facts.has_run_since(client, record.reached)
        });
        let own_waits: Vec<_> = waits.iter().filter(|wait| wait.first.caller == caller).collect();

        let mut words = String::new();
        if let Some(pending) = own.clone().find(|record| record.end.is_none()) {
            words += &format!(" It is waiting for the response to its {}.", facts.name(pending));
        } else if own_waits.is_empty() {
            words += " It is waiting in its own code";
            // It may be waiting for a task that waits for a lock.
            if !waits.iter().any(|wait| wait.first.caller.is_task()) {
                words += ", not for a lock";
            }
            if let Some(last) = own.clone().next_back() {
                let at = facts.time(last.executed.unwrap_or(last.reached));
                words += &format!("; its last access was {} at {at:?}", facts.name(last));
            }
            words += ".";
        } else {
            words.extend(own_waits.iter().map(|wait| self.describe_wait("It", wait)));
        }

        let mut held = self.kept_keys(client, |holder| holder == caller);
        held.retain(|keys| !own_waits.iter().any(|wait| wait.first.keys().intersects(keys)));
        let held = key_lists(held);
        if held.is_empty() { words } else { format!("{words} It holds {held}.") }
    }

    /// Like [`state_of`](Self::state_of), for all spawned tasks of a client.
    fn state_of_tasks(&self, client: u32, waits: &[Wait<'_>]) -> String {
        let waits: Vec<_> = waits.iter().filter(|wait| wait.first.caller.is_task()).collect();
        let words = match &waits[..] {
            [] => String::new(),
            [wait] => self.describe_wait("A task of that client", wait),
            _ => {
                let awaited = waits.iter().map(|wait| {
                    let keys = wait.first.keys();
                    let holder = self.live_leases(keys).next();
                    let holder = holder.map(|lease| format!(" (held by client {})", lease.client));
                    format!("{keys}{}", holder.unwrap_or_default())
                });
                let awaited = awaited.collect::<Vec<_>>().join(", ");
                format!(" Tasks of that client are waiting for {awaited}.")
            }
        };

        match self.kept_keys(client, Caller::is_task)[..] {
            [] => words,
            [keys] => format!("{words} A task of that client holds {keys}."),
            ref all => format!("{words} Tasks of that client hold {}.", key_lists(all.to_vec())),
        }
    }

    fn describe_wait(&self, subject: &str, wait: &Wait<'_>) -> String {
        let keys = wait.first.keys();
        let since = self.facts.time(wait.first.sent);
        let mut words = format!(" {subject} has been waiting for {keys} since {since:?}");
        if let Some((_, answer)) = wait.last_ended.and_then(|call| call.answer()) {
            words += &format!(", and has tried {} times (last result: {answer})", wait.attempts);
        }
        words += ".";

        for lease in self.live_leases(keys) {
            let Lease { client, keys, from, .. } = lease;
            words += &if lease.is_detached() {
                format!(
                    " Client {client} has detached a lease on {keys}, which nobody has resumed."
                )
            } else {
                format!(" Client {client} has held {keys} since {:?}.", self.facts.time(*from))
            };
        }
        words
    }

    /// The leases on any of these keys that the server has at the end of the run.
    fn live_leases(&self, keys: &KeyList) -> impl Iterator<Item = &Lease<'_>> {
        let leases = self.facts.leases.values();
        leases.filter(|lease| lease.over.is_none() && lease.keys.intersects(keys))
    }

    /// The keys of the live leases that some callers of a client have not released or detached.
    fn kept_keys(&self, client: u32, is_holder: impl Fn(Caller) -> bool) -> Vec<&KeyList> {
        let is_kept = |lease: &&Lease<'_>| {
            lease.client == client
                && is_holder(lease.caller)
                && lease.over.is_none()
                && lease.parted.is_none()
                && self.facts.has_run_since(client, lease.from)
        };
        self.facts.leases.values().filter(is_kept).map(|lease| lease.keys).collect()
    }
}

//! Tracks which code of a client relies on which lease.
//!
//! A lease belongs to the request or task that acquired it, from the arrival of its grant until its
//! release is sent. The simulator can't see a guard move, so code that has no lease of its own may
//! [borrow](Callers::may_borrow) those of its process.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use leasehold::{Extension, LeaseId, Timestamp, Ttl, backend::ExtendRequest};

use super::ledger::ServerLease;
use crate::{
    call::{Request, Response},
    harness::sim::{
        outcome::{
            accesses::Caller,
            trace::{Parting, Step},
        },
        world::State,
    },
};

/// A client, the life of its process, and the code in that process.
type Code = (u32, u32, Caller);

/// The requests and tasks of a run.
#[derive(Debug, Default)]
pub(in crate::harness::sim) struct Callers {
    /// The number of each tokio task that has made a call. Its id differs from run to run.
    task_numbers: HashMap<tokio::task::Id, usize>,
    /// The requests to the service that have begun and not ended.
    pub(in crate::harness::sim) open_requests: BTreeSet<usize>,
    /// The code that has asked for a lease, and how many had been granted when it first did.
    lockers: BTreeMap<Code, u32>,
}

impl Callers {
    /// Whether `code`, which has no lease of its own, may be relying on this one of its process.
    fn may_borrow(&self, code: Code, lease: &ServerLease) -> bool {
        let granted_before = self.lockers.get(&code);
        match (code.2, lease.caller) {
            // Overlapping requests work for different users.
            (Caller::Request(_), Caller::Request(owner)) if self.open_requests.contains(&owner) => {
                false
            }
            // A task that takes nested locks may still have been spawned with the request's guard.
            (Caller::Task(_), Caller::Request(_)) => {
                granted_before.is_none_or(|count| lease.number <= *count)
            }
            // Code that locks for itself does not count on the locks of others.
            _ => granted_before.is_none(),
        }
    }
}

impl State {
    /// The code that is being polled.
    pub(in crate::harness::sim) fn current_caller(&mut self) -> Caller {
        match tokio::task::try_id() {
            Some(task) => {
                let numbers = &mut self.callers.task_numbers;
                let next = numbers.len() + 1;
                Caller::Task(*numbers.entry(task).or_insert(next))
            }
            None => self.waits.request.map_or(Caller::Other, Caller::Request),
        }
    }

    /// Records that this code asks for a lease to protect its accesses.
    pub(in crate::harness::sim) fn record_locker(&mut self, code: Code) {
        self.callers.lockers.entry(code).or_insert(self.leases.count);
    }

    /// The numbers of the leases on which an access of this code relies, in ascending order. They
    /// may have ended on the server.
    pub(in crate::harness::sim) fn relied_on(&self, code: Code) -> Vec<u32> {
        let (client, life, caller) = code;
        let of_process = self.leases.open.values().filter(|lease| {
            (lease.client, lease.life) == (client, life) && lease.is_kept() && !lease.is_mark
        });
        let (mut leases, others): (Vec<_>, Vec<_>) =
            of_process.partition(|lease| lease.caller == caller);
        if leases.is_empty() {
            leases.extend(others.into_iter().filter(|lease| self.callers.may_borrow(code, lease)));
        }

        // Code that has locked its keys again no longer relies on the lease that it lost.
        let is_replaced = |old: &ServerLease| {
            old.has_ended
                && leases.iter().any(|new| new.number > old.number && new.keys == old.keys)
        };
        let current = leases.iter().filter(|lease| !is_replaced(lease));
        let mut numbers: Vec<_> = current.map(|lease| lease.number).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Records that a client has received a grant or an extension, and considers the lease valid
    /// until the true instant `until`.
    fn record_validity(&mut self, id: LeaseId, until: Timestamp, now: Timestamp) {
        let Some(lease) = self.leases.open.get_mut(&id) else { return };
        // Verifying a lease is a renewal with a tiny TTL, which does not shorten it.
        if lease.is_release_sent || lease.valid_until >= Some(until) {
            return;
        }

        lease.valid_until = Some(until);
        let ServerLease { client, number, .. } = *lease;
        let step = Step::LeaseConfirmed { client, lease: number, until_ns: until.as_nanos() };
        self.trace.add(now.as_nanos(), step);
    }

    /// Records that `client` stops considering a lease valid, if it has that lease.
    pub(in crate::harness::sim) fn record_parting(
        &mut self,
        client: u32,
        id: LeaseId,
        how: Parting,
        now: Timestamp,
    ) {
        let life = self.client_host(client).map(|host| host.life);
        let Some(lease) = self.leases.open.get_mut(&id) else { return };
        if (lease.client, Some(lease.life)) != (client, life) || !lease.is_kept() {
            return;
        }
        // The loss of a lease is no news to a client that has already seen it run out.
        if how == Parting::Lost && lease.valid_until <= Some(now) {
            return;
        }

        lease.valid_until = lease.valid_until.min(Some(now));
        let step = Step::Parts { client, lease: lease.number, how };
        self.trace.add(now.as_nanos(), step);
    }

    /// Records that a client is notified that it can't rely on a lease until its next renewal.
    pub(in crate::harness::sim) fn record_doubt(&mut self, id: LeaseId, now: Timestamp) {
        if let Some(lease) = self.leases.open.get_mut(&id) {
            lease.valid_until = lease.valid_until.min(Some(now));
        }
    }

    /// Records what a response tells its client about its leases. `sent_at` and the start of a
    /// grant are on the client's clock, which `in_true_time` converts.
    pub(in crate::harness::sim) fn record_receipt(
        &mut self,
        client: u32,
        (request, response): (&Request, &Response),
        sent_at: Timestamp,
        in_true_time: impl Fn(Timestamp) -> Timestamp,
        now: Timestamp,
    ) {
        let drift = self.client_host(client).and_then(|host| host.drift_allowance);
        let deadline = |since, ttl: Ttl| {
            in_true_time(drift.map_or(since + ttl.get(), |drift| drift.valid_until(since, ttl)))
        };

        if let Some((acquire, grant)) = request.acquire_request().zip(response.grant()) {
            self.record_validity(acquire.id(), deadline(grant.since, grant.ttl), now);
        }
        for (lease, result) in renewals(request, response) {
            match result {
                Extension::Extended => {
                    self.record_validity(lease.id, deadline(sent_at, lease.ttl), now);
                }
                Extension::Lost => self.record_parting(client, lease.id, Parting::Lost, now),
            }
        }
    }
}

/// The leases of a renewal for which the response has a result.
fn renewals<'a>(request: &'a Request, response: &Response) -> Vec<(&'a ExtendRequest, Extension)> {
    match (request, response) {
        (Request::Extend(lease), Response::Extend(result)) => vec![(lease, *result)],
        (Request::ExtendMany { leases, .. }, Response::ExtendMany(results)) => {
            let results = leases.iter().zip(results);
            results.filter_map(|(lease, result)| Some((lease, *result.as_ref().ok()?))).collect()
        }
        _ => Vec::new(),
    }
}

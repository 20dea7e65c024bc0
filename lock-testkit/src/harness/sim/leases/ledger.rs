//! The bookkeeping of leases: what clients claim, what the server granted, and who is waiting. The
//! sibling modules update and check these records.

use std::{collections::BTreeMap, fmt, time::Duration};

use leasehold::{FencingToken, LeaseId, LockKey, Mode, Timestamp, backend::AcquireRequest};

use crate::harness::sim::outcome::accesses::Caller;

/// Everything that clients claim to hold.
#[derive(Debug, Default)]
pub(in crate::harness::sim) struct Claims {
    pub(in crate::harness::sim) all: Vec<Claim>,
    /// When each lease was last revoked.
    pub(in crate::harness::sim) revoked: BTreeMap<LeaseId, Timestamp>,
}

/// Returns until when, on its own clock, a client considers its lease valid, or `None` if it no
/// longer does.
pub(in crate::harness::sim) type Probe = Box<dyn Fn() -> Option<Timestamp> + Send>;

/// A client's assertion that it holds a key.
pub(in crate::harness::sim) struct Claim {
    pub(in crate::harness::sim) client: u32,
    pub(in crate::harness::sim) life: u32,
    pub(in crate::harness::sim) key: LockKey,
    pub(in crate::harness::sim) token: FencingToken,
    /// `None` while it is being called, and when the claim is not checked any more.
    pub(in crate::harness::sim) probe: Option<Probe>,
    /// Whether the client no longer considers the lease valid. Its next reply can change that.
    pub(in crate::harness::sim) ended: bool,
}

impl Claims {
    /// Reactivates the ended claims of a client and returns their indices. Called when it receives
    /// a reply, which may have made the leases valid again.
    pub(in crate::harness::sim) fn take_ended(&mut self, client: u32) -> Vec<usize> {
        let ended = |claim: &mut Claim| {
            claim.client == client && std::mem::take(&mut claim.ended) && claim.probe.is_some()
        };
        let claims = self.all.iter_mut().enumerate();
        claims.filter_map(|(number, claim)| ended(claim).then_some(number)).collect()
    }

    pub(in crate::harness::sim) fn len(&self) -> usize {
        self.all.len()
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, key, token, .. } = self;
        write!(f, "client {client} claims {key} by {token}")
    }
}

/// A lease that its client has not released yet, or that the server has not ended yet.
#[derive(Clone, Debug)]
pub(in crate::harness::sim) struct ServerLease {
    /// Its number in traces and reports, from 1.
    pub(in crate::harness::sim) number: u32,
    pub(in crate::harness::sim) client: u32,
    pub(in crate::harness::sim) life: u32,
    /// The code that acquired it.
    pub(in crate::harness::sim) caller: Caller,
    /// Whether it sets or checks the mark of a job, and so protects no access.
    pub(in crate::harness::sim) is_mark: bool,
    pub(in crate::harness::sim) keys: Vec<LockKey>,
    pub(in crate::harness::sim) mode: Mode,
    pub(in crate::harness::sim) token: FencingToken,
    /// When it expires in true time, unless the server's clock is changed.
    pub(in crate::harness::sim) until: Timestamp,
    /// A lower bound on the expiry, if `until` was estimated when the response reached the client.
    pub(in crate::harness::sim) earliest_end: Option<Timestamp>,
    /// The true instant until which its client considers it valid, once the grant has arrived.
    pub(in crate::harness::sim) valid_until: Option<Timestamp>,
    /// Whether the client has sent a release or a detach.
    pub(in crate::harness::sim) is_release_sent: bool,
    /// Whether that was a detach, which leaves the lease on the server.
    pub(in crate::harness::sim) is_detached: bool,
    /// Whether the server has ended the lease.
    pub(in crate::harness::sim) has_ended: bool,
}

impl ServerLease {
    /// Whether its client has received the grant, and has not sent a release.
    pub(in crate::harness::sim) const fn is_kept(&self) -> bool {
        self.valid_until.is_some() && !self.is_release_sent
    }
}

/// The leases of a run.
#[derive(Debug, Default)]
pub(in crate::harness::sim) struct ServerLeases {
    pub(in crate::harness::sim) open: BTreeMap<LeaseId, ServerLease>,
    /// How many leases have been granted.
    pub(in crate::harness::sim) count: u32,
}

impl ServerLeases {
    /// The id and the number of each lease that the server and this client both still have.
    pub(in crate::harness::sim) fn held_by(&self, client: u32) -> Vec<(LeaseId, u32)> {
        let held = |(_, lease): &(_, &ServerLease)| {
            lease.client == client && !lease.is_release_sent && !lease.has_ended
        };
        self.open.iter().filter(held).map(|(id, lease)| (*id, lease.number)).collect()
    }

    /// The mode of the first of these leases, if each of them admits other holders beside it.
    pub(in crate::harness::sim) fn shared_mode(&self, numbers: &[u32]) -> Option<Mode> {
        let mode =
            |number: &u32| Some(self.open.values().find(|lease| lease.number == *number)?.mode);
        let admits_others = |mode| matches!(mode, Mode::Shared { limit } if limit.allows(2));
        let are_all_shared = numbers.iter().all(|number| mode(number).is_some_and(admits_others));
        mode(numbers.first().filter(|_| are_all_shared)?)
    }

    /// The keys that have a live exclusive lease.
    pub(in crate::harness::sim) fn locked_keys(&self, now: Timestamp) -> Vec<LockKey> {
        let locks = |lease: &&ServerLease| {
            lease.mode.is_exclusive() && !lease.has_ended && lease.until > now
        };
        self.open.values().filter(locks).flat_map(|lease| lease.keys.clone()).collect()
    }

    /// Whether this lease expires after `instant`.
    pub(in crate::harness::sim) fn lasts_beyond(&self, id: LeaseId, instant: Timestamp) -> bool {
        self.open.get(&id).is_some_and(|lease| lease.until > instant)
    }
}

/// The code that requested a lease: a tokio task, or else one user request to a client's service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::harness::sim) struct Owner {
    pub(in crate::harness::sim) client: u32,
    pub(in crate::harness::sim) task: Option<tokio::task::Id>,
    pub(in crate::harness::sim) request: Option<usize>,
}

/// A request for a lease that its client has not released yet.
#[derive(Debug)]
pub(in crate::harness::sim) struct Acquisition {
    pub(in crate::harness::sim) owner: Owner,
    pub(in crate::harness::sim) request: AcquireRequest,
    pub(in crate::harness::sim) since: Timestamp,
    pub(in crate::harness::sim) phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::harness::sim) enum Phase {
    Waiting,
    /// Between two attempts, or denied for good.
    Refused,
    Holding,
}

/// The tracked lease requests: all of them if deadlock detection is on, and otherwise those made by
/// user requests.
#[derive(Debug, Default)]
pub(in crate::harness::sim) struct Waits {
    /// How long a cycle must last to count as a deadlock, or `None` if detection is off. Code that
    /// times out sooner avoids deadlocks on purpose.
    pub(in crate::harness::sim) min_deadlock_time: Option<Duration>,
    /// Whether a cycle may lead through a waiter that is ahead in a queue.
    pub(in crate::harness::sim) follows_queues: bool,
    /// The request to a service that is being polled.
    pub(in crate::harness::sim) request: Option<usize>,
    pub(in crate::harness::sim) acquisitions: BTreeMap<LeaseId, Acquisition>,
}

impl Waits {
    pub(in crate::harness::sim) const fn new(
        min_deadlock_time: Option<Duration>,
        follows_queues: bool,
    ) -> Self {
        Self { min_deadlock_time, follows_queues, request: None, acquisitions: BTreeMap::new() }
    }

    /// Records that the lease of this id is a read lock from now on.
    pub(in crate::harness::sim) fn downgraded(&mut self, id: LeaseId) {
        if let Some(acquisition) = self.acquisitions.get_mut(&id)
            && let Ok(read) = acquisition.request.clone().with_mode(Mode::READ, 1)
        {
            acquisition.request = read;
        }
    }

    /// Records that a client requests a lease, or retries.
    pub(in crate::harness::sim) fn record_request(
        &mut self,
        client: u32,
        request: &AcquireRequest,
        now: Timestamp,
    ) {
        if self.min_deadlock_time.is_none() && self.request.is_none() {
            return;
        }

        let owner = Owner { client, task: tokio::task::try_id(), request: self.request };
        let new =
            || Acquisition { owner, request: request.clone(), since: now, phase: Phase::Waiting };
        let acquisition = self.acquisitions.entry(request.id()).or_insert_with(new);
        if acquisition.phase == Phase::Refused {
            acquisition.phase = Phase::Waiting;
        }
    }
}

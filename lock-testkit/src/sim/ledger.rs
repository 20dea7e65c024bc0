//! What a run notes of leases: what clients claim, what the server granted, and who waits. The
//! modules `claims`, `tenure` and `waits` keep these notes and judge by them.

use std::{collections::BTreeMap, fmt, time::Duration};

use leasehold::{FencingToken, LeaseId, LockKey, Mode, Timestamp, backend::AcquireRequest};

/// Everything that clients claim to hold.
#[derive(Debug, Default)]
pub(super) struct Claims {
    pub(super) all: Vec<Claim>,
    /// When each key was last revoked.
    pub(super) revoked: BTreeMap<LockKey, Timestamp>,
}

/// Returns until when the client believes in its lease, by its own clock; `None` if it no longer
/// does.
pub(super) type Probe = Box<dyn Fn() -> Option<Timestamp> + Send>;

pub(super) struct Claim {
    pub(super) client: u32,
    pub(super) life: u32,
    pub(super) key: LockKey,
    pub(super) token: FencingToken,
    /// `None` while it is being called, and when the claim is not checked any more.
    pub(super) probe: Option<Probe>,
    /// Whether the client no longer believes in the lease. The next message that it receives can
    /// change that.
    pub(super) ended: bool,
}

impl Claims {
    /// Takes the ended claims of a client that has received a message, as indices. They must be
    /// checked again, because after the message the client may believe in these leases again.
    pub(super) fn take_ended(&mut self, client: u32) -> Vec<usize> {
        let ended = |claim: &mut Claim| {
            claim.client == client && std::mem::take(&mut claim.ended) && claim.probe.is_some()
        };
        let claims = self.all.iter_mut().enumerate();
        claims.filter_map(|(number, claim)| ended(claim).then_some(number)).collect()
    }

    pub(super) fn len(&self) -> usize {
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
pub(super) struct Tenure {
    pub(super) number: u32,
    pub(super) client: u32,
    pub(super) life: u32,
    pub(super) keys: Vec<LockKey>,
    pub(super) mode: Mode,
    /// When it runs out, in true time, if the server's clock is not set.
    pub(super) until: Timestamp,
    /// From when it may have run out, if `until` comes from an answer that was on its way a while.
    pub(super) earliest_end: Option<Timestamp>,
    /// Whether the client has sent a release.
    pub(super) given_back: bool,
    /// Whether the server has ended the lease.
    pub(super) over: bool,
}

/// The leases of a run.
#[derive(Debug, Default)]
pub(super) struct Tenures {
    pub(super) open: BTreeMap<LeaseId, Tenure>,
    pub(super) count: u32,
}

impl Tenures {
    /// The id and the number of each lease that the server and this client both still have.
    pub(super) fn held_by(&self, client: u32) -> Vec<(LeaseId, u32)> {
        let held = |(_, it): &(_, &Tenure)| it.client == client && !it.given_back && !it.over;
        self.open.iter().filter(held).map(|(id, tenure)| (*id, tenure.number)).collect()
    }

    /// The mode of the first of these leases, if each of them admits other holders beside it.
    pub(super) fn shared_mode(&self, numbers: &[u32]) -> Option<Mode> {
        let mode = |number: &u32| Some(self.open.values().find(|it| it.number == *number)?.mode);
        let admits_others = |mode| matches!(mode, Mode::Shared { limit } if limit.allows(2));
        let all = numbers.iter().all(|number| mode(number).is_some_and(admits_others));
        mode(numbers.first().filter(|_| all)?)
    }

    /// Whether the lease of this id had not run out at this instant.
    pub(super) fn lasts_beyond(&self, id: LeaseId, instant: Timestamp) -> bool {
        self.open.get(&id).is_some_and(|tenure| tenure.until > instant)
    }
}

/// The code that asked for a lease: a task of tokio, or else one request to a client's service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) client: u32,
    pub(super) task: Option<tokio::task::Id>,
    pub(super) request: Option<usize>,
}

/// A request for a lease that its client has not released yet.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) owner: Owner,
    pub(super) request: AcquireRequest,
    pub(super) since: Timestamp,
    pub(super) phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Waiting,
    /// Between two tries, or refused for good.
    Refused,
    Holding,
}

/// The requests for leases: all if the run looks for deadlocks, or else those that requests to a
/// service have made.
#[derive(Debug, Default)]
pub(super) struct Waits {
    /// How long a cycle must last to be a deadlock; `None` if none is looked for. Code that gives
    /// up sooner avoids deadlocks on purpose.
    pub(super) least: Option<Duration>,
    /// Whether a cycle may lead through a waiter that is ahead in a queue.
    pub(super) follows_queues: bool,
    /// The request to a service that is being polled.
    pub(super) request: Option<usize>,
    pub(super) asked: BTreeMap<LeaseId, Asked>,
}

impl Waits {
    pub(super) const fn new(least: Option<Duration>, follows_queues: bool) -> Self {
        Self { least, follows_queues, request: None, asked: BTreeMap::new() }
    }

    /// Records that the lease of this id is a read lock from now on.
    pub(super) fn downgraded(&mut self, id: LeaseId) {
        if let Some(asked) = self.asked.get_mut(&id)
            && let Ok(read) = asked.request.clone().with_mode(Mode::READ, 1)
        {
            asked.request = read;
        }
    }

    /// Records that a client asks for a lease, perhaps once more.
    pub(super) fn asks(&mut self, client: u32, request: &AcquireRequest, now: Timestamp) {
        if self.least.is_none() && self.request.is_none() {
            return;
        }
        let owner = Owner { client, task: tokio::task::try_id(), request: self.request };
        let new = || Asked { owner, request: request.clone(), since: now, phase: Phase::Waiting };
        let asked = self.asked.entry(request.id()).or_insert_with(new);
        if asked.phase == Phase::Refused {
            asked.phase = Phase::Waiting;
        }
    }
}

//! The clients' side of a run: what the workload requested, held and released.
//!
//! The workload writes this log, and the oracle compares it with the state of the servers. All
//! times are true simulated times, unaffected by the clock of any client or server.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fmt,
    ops::Range,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold::{
    __internal::Mutex, FencingToken, Handover, Lease, LeaseId, Loss, Runtime, Timestamp,
};
use leasehold_redis::RedisConfig;

use crate::{
    deployment::Deployment,
    expectation::{Access, UnexpectedResponse},
    incident::LockAttempt,
    jobs::{JobRun, JobViolation, SkippedRun},
    share::Share,
    workload_config::WorkloadConfig,
};

/// The limit of every semaphore.
pub(crate) const SEMAPHORE_LIMIT: u32 = 3;

/// How many permits on the server stand for one permit of a resizable semaphore.
pub(crate) const RESIZABLE_PERMIT: u32 = 3_491_888_400 / SEMAPHORE_LIMIT;

/// The documented default of `wait`.
pub(crate) const DEFAULT_WAIT: Duration = Duration::from_secs(10);

/// The time since the run began.
pub(crate) type Time = Duration;

pub(crate) fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}

/// One incarnation of a client, from its start until it crashes or shuts down.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Process {
    /// The client's number, from 1.
    pub(crate) client: u32,
    /// How often the client has restarted before.
    pub(crate) incarnation: u32,
}

/// When a process was running.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lifetime {
    pub(crate) process: Process,
    pub(crate) started: Time,
    /// `Time::MAX` while the process is running.
    pub(crate) ended: Time,
}

/// A handle to the log, shared by all processes and the oracle.
#[derive(Clone, Debug)]
pub(crate) struct SharedLog(Arc<Mutex<ClientLog>>);

/// Everything that the workload has recorded. Keys and acquisitions are identified by their index.
#[derive(Debug, Default)]
pub(crate) struct ClientLog {
    /// The keys that the oracle monitors.
    pub(crate) keys: Vec<Key>,
    /// How many unmonitored keys the workload has generated.
    pub(crate) private_keys: usize,
    pub(crate) acquisitions: Vec<Acquisition>,
    /// The guards that exist now, each paired with the index of its acquisition.
    pub(crate) held: Vec<(usize, HeldLease)>,
    pub(crate) overlaps: Vec<Overlap>,

    pub(crate) revocations: Vec<Revocation>,
    pub(crate) free_responses: Vec<FreeResponse>,
    pub(crate) unexpected_responses: Vec<UnexpectedResponse>,
    pub(crate) accesses: Vec<Access>,
    pub(crate) attempts: Vec<LockAttempt>,
    /// The keys of the waits that failed or were cancelled late in a flood.
    pub(crate) given_up: Vec<String>,
    /// The waiting requests during a flood of non-blocking attempts.
    pub(crate) waits_among_tries: Vec<FloodRequest>,

    pub(crate) job_runs: Vec<JobRun>,
    pub(crate) skipped_runs: Vec<SkippedRun>,
    pub(crate) job_violations: Vec<JobViolation>,
    /// When the hosts stop their jobs, if the run has any.
    pub(crate) end_of_jobs: Option<Time>,

    /// Each client's settings for the fenced store, until its new process takes them.
    pub(crate) stores: BTreeMap<u32, RedisConfig>,
    /// The leases that wait for their next holder.
    pub(crate) handovers: Vec<Detached>,
    /// The last time of an outage, or at which any client was out of contact.
    pub(crate) last_storm: Cell<Option<Time>>,
    /// The latest lease on each key, which stays here after its holder has crashed.
    pub(crate) latest_leases: BTreeMap<usize, KnownLease>,
    /// The keys whose holders have crashed.
    pub(crate) orphaned_keys: Vec<usize>,

    pub(crate) processes: Vec<Lifetime>,
    /// The clients that call the backend without a `Locker`.
    direct_clients: Vec<u32>,
}

/// A lock key that the oracle monitors.
#[derive(Debug)]
pub(crate) struct Key {
    pub(crate) name: String,
    /// The Redis key that stores its leases.
    pub(crate) redis_key: String,
}

/// Conflicting guards that were valid at the same time.
#[derive(Debug)]
pub(crate) struct Overlap {
    pub(crate) at: Time,
    /// The indexes of their acquisitions.
    pub(crate) holders: Vec<usize>,
}

/// A lease that its holder has detached for a handover.
#[derive(Clone, Debug)]
pub(crate) struct Detached {
    pub(crate) handover: Handover,
    pub(crate) acquisition: usize,
    pub(crate) key: usize,
    /// What is left of its minimum hold.
    pub(crate) min_hold: Duration,
    /// Until when it can certainly be resumed.
    pub(crate) until: Time,
}

/// A lease, as its holder sees it.
#[derive(Clone, Debug)]
pub(crate) enum HeldLease {
    Guarded(Lease),
    /// Acquired without a `Locker`. The holder relies on it up to `until`, by its own clock.
    Direct {
        id: LeaseId,
        token: FencingToken,
        until: Timestamp,
        runtime: Runtime,
    },
}

/// One request for one key, and its outcome. A multi-key request has one acquisition for each key.
#[derive(Debug)]
pub(crate) struct Acquisition {
    /// The index of the request's first acquisition. This is also the label of the lease, by which
    /// the oracle recognizes it on a server.
    pub(crate) request: usize,
    pub(crate) key: usize,
    pub(crate) process: Process,
    pub(crate) options: RequestOptions,
    /// The share before any downgrade.
    pub(crate) initial_share: Share,

    pub(crate) requested_at: Time,
    /// `None` unless the caller received a valid guard.
    pub(crate) acquired: Option<Acquired>,
    /// When the holder received the lease, or last changed its mode or TTL.
    pub(crate) changed: Time,
    /// When a downgrade or a return of permits last succeeded.
    pub(crate) narrowed: Option<Time>,
    /// When a conflicting guard with a higher token was first returned to another caller.
    pub(crate) rival: Option<Time>,
    pub(crate) end: Option<End>,

    /// Whether the request may have failed because its server was closed.
    pub(crate) met_quarantine: bool,
    /// When its acquire or its release failed, other than by contention.
    pub(crate) failed: Option<Time>,
    /// Whether its acquire has failed with `Effect::None`.
    pub(crate) reported_no_effect: bool,
}

/// The moment at which a caller received a valid guard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Acquired {
    pub(crate) at: Time,
    pub(crate) token: u64,
}

/// The options of a request, as far as the oracle needs them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestOptions {
    pub(crate) share: Share,
    pub(crate) ttl: Duration,
    pub(crate) wait: Duration,
    pub(crate) min_hold: Duration,
    pub(crate) renews: bool,
    /// Whether it takes over a lease that was handed over.
    pub(crate) resumes: bool,
    pub(crate) hands_over: bool,
    /// Whether the lease may outlast its guard, because of a minimum hold or a handover.
    pub(crate) may_outlast_guard: bool,
    /// Whether the request must succeed if its key is free, unless there is an outage.
    pub(crate) expects_free_key: bool,
}

/// The moment at which a caller stopped holding a lease, or waiting for one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    pub(crate) at: Time,
    pub(crate) reason: EndReason,
    /// Until when its guard would have been valid.
    pub(crate) valid_until: Time,
    pub(crate) loss: Option<Loss>,
    pub(crate) release: Option<ReleaseResponse>,
}

/// The server's response to a release.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReleaseResponse {
    pub(crate) at: Time,
    /// Whether the server reported that the lease had lasted until the release.
    pub(crate) was_held: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndReason {
    Refused,
    Cancelled,
    Done,
}

/// The outcome of one request during a flood.
#[derive(Debug)]
pub(crate) struct FloodRequest {
    pub(crate) key: String,
    pub(crate) requested_at: Time,
    pub(crate) responded_at: Time,
    pub(crate) is_granted: bool,
}

/// A query that found a key free, although a guard for it was valid throughout the call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FreeResponse {
    pub(crate) acquisition: usize,
    pub(crate) requested_at: Time,
    pub(crate) responded_at: Time,
}

/// What another process needs to end a lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KnownLease {
    pub(crate) acquisition: usize,
    pub(crate) id: LeaseId,
    pub(crate) token: FencingToken,
}

/// A call of `revoke` or `revoke_lease`, or the release of another process's lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Revocation {
    pub(crate) key: usize,
    /// The acquisition whose lease the call has named, if any.
    pub(crate) only: Option<usize>,
    /// Whether it has released that lease by its id.
    pub(crate) is_release: bool,
    pub(crate) by: Process,
    pub(crate) requested_at: Time,
    /// `None` unless the call has succeeded, or has reported that it ended leases.
    pub(crate) responded_at: Option<Time>,
    /// Whether it succeeded without ending a lease, as when a concurrent call came first.
    pub(crate) found_nothing: bool,
}

impl Revocation {
    /// Whether the call is meant to end the lease of this acquisition, which has this key.
    pub(crate) fn targets(&self, index: usize, key: usize) -> bool {
        self.key == key && self.only.is_none_or(|only| only == index)
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.client, self.incarnation).fmt(f)
    }
}

impl SharedLog {
    pub(crate) fn new(deployment: &Deployment, workload: &WorkloadConfig) -> Self {
        let keys = workload
            .all_keys()
            .map(|name| Key { redis_key: redis_key(&name, deployment), name })
            .collect();
        let direct_clients = (1..=deployment.clients)
            .filter(|client| !workload.role(*client).has_locker())
            .collect();
        Self(Arc::new(Mutex::new(ClientLog { keys, direct_clients, ..ClientLog::default() })))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, ClientLog> {
        self.0.lock()
    }
}

/// The Redis key that stores the leases of a lock key.
pub(crate) fn redis_key(key: &str, deployment: &Deployment) -> String {
    if deployment.plain_keys { key.to_owned() } else { format!("lh:{{{key}}}") }
}

impl HeldLease {
    pub(crate) fn token(&self) -> u64 {
        self.id_and_token().1.get()
    }

    pub(crate) fn id_and_token(&self) -> (LeaseId, FencingToken) {
        match self {
            Self::Guarded(lease) => (lease.id(), lease.token()),
            Self::Direct { id, token, .. } => (*id, *token),
        }
    }

    pub(crate) fn remaining(&self) -> Duration {
        match self {
            Self::Guarded(lease) => lease.remaining(),
            Self::Direct { until, runtime, .. } => until.since(runtime.now()),
        }
    }

    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Self::Guarded(lease) => lease.is_valid(),
            Self::Direct { .. } => !self.remaining().is_zero(),
        }
    }

    /// Whether the holder has been notified of a loss. Without a `Locker`, no notification is due.
    pub(crate) fn is_notified(&self) -> bool {
        match self {
            Self::Guarded(lease) => lease.lost_token().is_cancelled(),
            Self::Direct { .. } => true,
        }
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        match self {
            Self::Guarded(lease) => lease.loss(),
            Self::Direct { .. } => None,
        }
    }
}

impl Acquisition {
    pub(crate) fn acquired_at(&self) -> Option<Time> {
        self.acquired.map(|acquired| acquired.at)
    }

    pub(crate) fn ended_at(&self) -> Option<Time> {
        self.end.map(|end| end.at)
    }

    /// When the request returned a valid guard or an error.
    pub(crate) fn decided_at(&self) -> Option<Time> {
        let rejection = self.end.filter(|end| end.reason == EndReason::Refused);
        self.acquired_at().or(rejection.map(|end| end.at))
    }
}

impl End {
    /// When the release returned, if it reported that the lease had lasted.
    pub(crate) fn released_at(&self) -> Option<Time> {
        self.release.filter(|response| response.was_held).map(|response| response.at)
    }

    /// Whether the lease was lost because its renewals did not get through.
    pub(crate) const fn has_lapsed(&self) -> bool {
        matches!(self.loss, Some(Loss::Expired | Loss::Unconfirmed))
    }
}

impl RequestOptions {
    /// The options of a request that is not renewed, and that is allowed to fail.
    pub(crate) const fn new(share: Share, ttl: Duration, wait: Duration) -> Self {
        Self {
            share,
            ttl,
            wait,
            min_hold: Duration::ZERO,
            resumes: false,
            hands_over: false,
            renews: false,
            may_outlast_guard: false,
            expects_free_key: false,
        }
    }
}

impl ClientLog {
    /// Records a request for these keys, and returns the index of its first acquisition.
    pub(crate) fn record_request(
        &mut self,
        keys: &[usize],
        process: Process,
        options: RequestOptions,
        now: Time,
    ) -> usize {
        let request = self.acquisitions.len();
        self.acquisitions.extend(keys.iter().map(|&key| Acquisition {
            request,
            key,
            process,
            options,
            initial_share: options.share,
            requested_at: now,
            acquired: None,
            changed: now,
            narrowed: None,
            rival: None,
            end: None,
            met_quarantine: false,
            failed: None,
            reported_no_effect: false,
        }));
        request
    }

    pub(crate) fn has_locker(&self, process: Process) -> bool {
        !self.direct_clients.contains(&process.client)
    }

    /// The acquisitions that a holder on a server refers to by its label.
    pub(crate) fn acquisitions_of(&self, holder: &str) -> Range<usize> {
        let request = holder.split('\t').next().and_then(|label| label.parse().ok());
        request.map_or(0..0, |request| self.siblings(request))
    }

    /// The acquisitions of one request.
    pub(crate) fn siblings(&self, request: usize) -> Range<usize> {
        let siblings = self.acquisitions[request..]
            .iter()
            .take_while(|acquisition| acquisition.request == request);
        request..request + siblings.count()
    }

    /// The acquisition that a lease on a server belongs to.
    pub(crate) fn acquisition_of(&self, holder: &str, key: usize) -> Option<usize> {
        self.acquisitions_of(holder).find(|index| self.acquisitions[*index].key == key)
    }

    /// Records that a caller has received a guard, and any conflict with other guards.
    pub(crate) fn record_guard(&mut self, index: usize, guard: HeldLease, now: Time) {
        if !guard.is_valid() {
            return;
        }

        let Acquisition { key, options: RequestOptions { share, .. }, .. } =
            self.acquisitions[index];
        let token = guard.token();
        self.acquisitions[index].acquired = Some(Acquired { at: now, token });
        self.acquisitions[index].changed = now;

        let mut permit_holders = vec![index];
        let mut permits = share.permits();
        for (other_index, other_guard) in &self.held {
            let other = &mut self.acquisitions[*other_index];
            if other.key != key {
                continue;
            }

            if other.options.share.excludes(share) {
                // A late guard for an earlier lease has taken nothing from the other holder.
                if other.acquired.is_some_and(|acquired| acquired.token < token) {
                    other.rival.get_or_insert(now);
                }
                if other_guard.is_valid() {
                    self.overlaps.push(Overlap { at: now, holders: vec![index, *other_index] });
                }
            } else if other_guard.is_valid() && share != Share::Read {
                permits += other.options.share.permits();
                permit_holders.push(*other_index);
            }
        }

        if permits > SEMAPHORE_LIMIT {
            self.overlaps.push(Overlap { at: now, holders: permit_holders });
        }
        self.held.push((index, guard));
    }

    /// Records that the caller has stopped holding or waiting. Returns the request's leases.
    pub(crate) fn record_end(
        &mut self,
        request: usize,
        reason: EndReason,
        now: Time,
    ) -> Vec<HeldLease> {
        let mut leases = Vec::new();
        for index in self.siblings(request) {
            let position = self.held.iter().position(|(holder, _)| *holder == index);
            let lease = position.map(|position| self.held.remove(position).1);

            let valid_until = now + lease.as_ref().map_or(Duration::ZERO, HeldLease::remaining);
            let loss = lease.as_ref().and_then(HeldLease::loss);
            self.acquisitions[index].end.get_or_insert(End {
                at: now,
                reason,
                valid_until,
                loss,
                release: None,
            });
            leases.extend(lease);
        }
        leases
    }
}

//! What the programs of a run have asked for, held and given back, in true time.

use std::{
    cell::Cell,
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold::{__internal::Mutex, FencingToken, Handover, Lease, Loss, Runtime, Timestamp};
use leasehold_redis::RedisConfig;

use crate::{
    expectation::{Access, Surprise},
    habits::WorkloadConfig,
    incident::LockAttempt,
    jobs::{Complaint, JobRun, SkippedRun},
    share::Share,
    site::Deployment,
};

/// The limit of every semaphore.
pub(crate) const LIMIT: u32 = 3;

/// How many permits of the server one of a resizable semaphore takes.
pub(crate) const RESIZABLE_PERMIT: u32 = 3_491_888_400 / LIMIT;

/// As the manual gives it.
pub(crate) const DEFAULT_WAIT: Duration = Duration::from_secs(10);

/// The time since the run began.
pub(crate) type Time = Duration;

pub(crate) fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}

/// A client, and how often it had crashed before.
pub(crate) type Process = (u32, u32);

#[derive(Clone, Debug)]
pub(crate) struct Book(Arc<Mutex<Pages>>);

#[derive(Debug, Default)]
pub(crate) struct Pages {
    /// The keys, each with its name on a server.
    pub(crate) keys: Vec<(String, String)>,
    /// How many further keys the programs have made up for themselves.
    pub(crate) private_keys: usize,
    pub(crate) tenures: Vec<Tenure>,
    /// The tenures whose programs have a guard now, with its lease.
    pub(crate) held: Vec<(usize, Held)>,
    /// The tenures whose guards were valid at the same time, although they exclude each other.
    pub(crate) overlaps: Vec<(Time, Vec<usize>)>,
    pub(crate) revocations: Vec<Revocation>,
    pub(crate) surprises: Vec<Surprise>,
    pub(crate) accesses: Vec<Access>,
    pub(crate) tries: Vec<LockAttempt>,
    /// The keys of the waits that have failed or were dropped, when a flood was well under way.
    pub(crate) given_up: Vec<String>,
    pub(crate) works: Vec<JobRun>,
    pub(crate) skips: Vec<SkippedRun>,
    pub(crate) complaints: Vec<Complaint>,
    /// When the hosts stop their jobs, if the run has any.
    pub(crate) end_of_jobs: Option<Time>,
    /// How each new process reaches the fenced store, until its program has taken that.
    pub(crate) stores: BTreeMap<u32, RedisConfig>,
    /// The leases that wait for their next holder.
    pub(crate) handovers: Vec<Detached>,
    /// When a server was last lost, or anybody was cut off.
    pub(crate) last_storm: Cell<Option<Time>>,
    /// The keys whose holders have crashed.
    pub(crate) left_by_the_dead: Vec<usize>,
    /// When each process started, and when it crashed.
    pub(crate) processes: Vec<(Process, Time, Time)>,
    /// The clients that call the backend without a `Locker`.
    direct: Vec<u32>,
}

/// A lease that its program has handed over.
#[derive(Clone, Debug)]
pub(crate) struct Detached {
    pub(crate) handover: Handover,
    pub(crate) tenure: usize,
    pub(crate) key: usize,
    /// What is left of its minimum hold.
    pub(crate) min_hold: Duration,
    /// Until when it can certainly be resumed.
    pub(crate) until: Time,
}

/// A lease, as its program knows it.
#[derive(Clone, Debug)]
pub(crate) enum Held {
    Guarded(Lease),
    /// Its program relies on it `until` then, on its own clock.
    Direct {
        token: FencingToken,
        until: Timestamp,
        runtime: Runtime,
    },
}

/// One request for one key, and what has come of it. Its lease has the request's number for a
/// label.
#[derive(Debug)]
pub(crate) struct Tenure {
    pub(crate) request: usize,
    pub(crate) key: usize,
    pub(crate) process: Process,
    pub(crate) terms: Terms,
    /// The share before any downgrade.
    pub(crate) first_share: Share,
    pub(crate) requested_at: Time,
    /// When the program got a valid guard, and its token.
    pub(crate) got: Option<(Time, u64)>,
    /// When the program last began to change the lease's mode or ttl, and when it was last answered
    /// that it has narrowed it.
    pub(crate) changed: Time,
    pub(crate) narrowed: Option<Time>,
    /// When another program first got a guard that excludes this one.
    pub(crate) rival: Option<Time>,
    pub(crate) end: Option<End>,
    /// Whether the request may have failed because its server was closed.
    pub(crate) met_quarantine: bool,
    /// When its acquire or its release failed, other than by contention.
    pub(crate) failed: Option<Time>,
    /// Whether its acquire has failed with `Effect::None`.
    pub(crate) denies_effect: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) share: Share,
    pub(crate) ttl: Duration,
    pub(crate) wait: Duration,
    pub(crate) min_hold: Duration,
    pub(crate) renews: bool,
    /// Whether it takes over a lease that was handed over.
    pub(crate) resumes: bool,
    pub(crate) hands_over: bool,
    /// Whether the lease may stay when the program is done with it: for a minimum hold or a
    /// handover.
    pub(crate) may_stay: bool,
    /// Whether only an outage excuses a refusal, if the key is free.
    pub(crate) must_get_a_free_key: bool,
}

/// How a program stopped to work, or to wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    pub(crate) at: Time,
    pub(crate) how: How,
    /// Until when its guard would have been valid.
    pub(crate) valid_until: Time,
    pub(crate) loss: Option<Loss>,
    /// Whether the server has answered that it had the lease to the end, and when.
    pub(crate) answer: Option<(bool, Time)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum How {
    Refused,
    Cancelled,
    Done,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Revocation {
    pub(crate) key: usize,
    pub(crate) by: Process,
    pub(crate) requested_at: Time,
    pub(crate) responded_at: Option<Time>,
}

impl Book {
    pub(crate) fn new(site: &Deployment, habits: &WorkloadConfig) -> Self {
        let keys = habits.all_keys().map(|key| (key.clone(), name_of(&key, site))).collect();
        let direct = (1..=site.clients).filter(|it| !habits.role(*it).has_locker()).collect();
        Self(Arc::new(Mutex::new(Pages { keys, direct, ..Pages::default() })))
    }

    pub(crate) fn open(&self) -> MutexGuard<'_, Pages> {
        self.0.lock()
    }
}

/// The name under which a server has the leases of a key.
pub(crate) fn name_of(key: &str, site: &Deployment) -> String {
    if site.plain_keys { key.to_owned() } else { format!("lh:{{{key}}}") }
}

impl Held {
    pub(crate) fn token(&self) -> u64 {
        match self {
            Self::Guarded(lease) => lease.token().get(),
            Self::Direct { token, .. } => token.get(),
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

    /// Whether its program has been notified of a loss, as far as it can be.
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

impl Tenure {
    /// When its program got a guard, or was refused.
    pub(crate) fn decided(&self) -> Option<Time> {
        let refusal = self.end.filter(|it| it.how == How::Refused);
        self.got.map(|(at, _)| at).or(refusal.map(|it| it.at))
    }
}

impl Terms {
    /// A lease that is not renewed, and that may be refused.
    pub(crate) const fn of(share: Share, ttl: Duration, wait: Duration) -> Self {
        Self {
            share,
            ttl,
            wait,
            min_hold: Duration::ZERO,
            resumes: false,
            hands_over: false,
            renews: false,
            may_stay: false,
            must_get_a_free_key: false,
        }
    }
}

impl Pages {
    /// Records a request for these keys. Returns its number, which is that of its first tenure.
    pub(crate) fn ask(
        &mut self,
        keys: &[usize],
        process: Process,
        terms: Terms,
        now: Time,
    ) -> usize {
        let request = self.tenures.len();
        self.tenures.extend(keys.iter().map(|&key| Tenure {
            request,
            key,
            process,
            terms,
            first_share: terms.share,
            requested_at: now,
            got: None,
            changed: now,
            narrowed: None,
            rival: None,
            end: None,
            met_quarantine: false,
            failed: None,
            denies_effect: false,
        }));
        request
    }

    pub(crate) fn has_locker(&self, (client, _): Process) -> bool {
        !self.direct.contains(&client)
    }

    /// The tenures of the request whose number is the label of this holder.
    pub(crate) fn tenures_of(&self, holder: &str) -> Range<usize> {
        let request = holder.split('\t').next().and_then(|label| label.parse().ok());
        request.map_or(0..0, |request| self.siblings(request))
    }

    /// The tenures of the request with this number.
    pub(crate) fn siblings(&self, request: usize) -> Range<usize> {
        let its = self.tenures[request..].iter().take_while(|it| it.request == request);
        request..request + its.count()
    }

    /// The tenure that a lease on a server belongs to.
    pub(crate) fn tenure_of(&self, holder: &str, key: usize) -> Option<usize> {
        self.tenures_of(holder).find(|number| self.tenures[*number].key == key)
    }

    /// Records that a program has got a guard, and who else has one.
    pub(crate) fn get(&mut self, number: usize, lease: Held, now: Time) {
        if !lease.is_valid() {
            return;
        }
        let Tenure { key, terms: Terms { share, .. }, .. } = self.tenures[number];
        let token = lease.token();
        (self.tenures[number].got, self.tenures[number].changed) = (Some((now, token)), now);
        let (mut parties, mut permits) = (vec![number], share.permits());
        for (other, lease) in self
            .held
            .iter()
            .filter(|(other, _)| self.tenures[*other].key == key)
            .collect::<Vec<_>>()
        {
            let theirs = &mut self.tenures[*other];
            if theirs.terms.share.excludes(share) {
                // The guard of an earlier lease, which comes late, has taken nothing from this one.
                if theirs.got.is_some_and(|(_, theirs)| theirs < token) {
                    theirs.rival.get_or_insert(now);
                }
                self.overlaps.extend(lease.is_valid().then(|| (now, vec![number, *other])));
            } else if lease.is_valid() && share != Share::Read {
                permits += theirs.terms.share.permits();
                parties.push(*other);
            }
        }
        self.overlaps.extend((permits > LIMIT).then_some((now, parties)));
        self.held.push((number, lease));
    }

    /// Records that a program no longer works or waits under this request.
    pub(crate) fn end(&mut self, request: usize, how: How, now: Time) -> Vec<Held> {
        let mut leases = Vec::new();
        for number in self.siblings(request) {
            let lease =
                self.held.iter().position(|it| it.0 == number).map(|at| self.held.remove(at).1);
            let valid_until = now + lease.as_ref().map_or(Duration::ZERO, Held::remaining);
            let loss = lease.as_ref().and_then(Held::loss);
            self.tenures[number].end.get_or_insert(End {
                at: now,
                how,
                valid_until,
                loss,
                answer: None,
            });
            leases.extend(lease);
        }
        leases
    }
}

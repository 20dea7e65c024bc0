//! Tracks the votes that each acquisition holds or may hold.

use std::{
    collections::HashMap,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use foldhash::fast::RandomState;

use super::vote::Vote;
use crate::{
    Effect, Error, ErrorKind, FencingToken, LeaseId, LockKey, Runtime, Timestamp, mutex::Mutex,
};

/// How long an ID is remembered after it is abandoned or its votes expire. This is longer than any
/// operation can be in flight.
const ID_RETENTION: Duration = Duration::from_secs(10);

/// What is known of each acquisition: an id on a key. The nodes know only its [`Vote`]s.
#[derive(Debug)]
pub(super) struct Leases {
    known: Mutex<Known>,
    runtime: Runtime,
}

/// An acquisition: its id, and its key.
pub(super) type AcquisitionId = (LeaseId, LockKey);

#[derive(Debug, Default)]
struct Known {
    acquisitions: HashMap<AcquisitionId, Acquisition, RandomState>,
    /// When acquisitions that no longer matter are removed next.
    sweep: Timestamp,
}

#[derive(Debug, Default)]
struct Acquisition {
    /// The votes that a release of the acquisition has to take back.
    votes: Vec<Arc<Vote>>,
    lease: Option<Lease>,
    /// When it was last given up, if it was.
    given_up: Option<Timestamp>,
}

impl Acquisition {
    fn is_needed(&self, now: Timestamp) -> bool {
        let mut ends = self.votes.iter().map(|vote| vote.expires()).chain(self.given_up);
        ends.any(|end| now < end + ID_RETENTION)
    }
}

/// A lease: a vote that a majority gave.
#[derive(Clone, Debug)]
pub(super) struct Lease {
    pub(super) vote: Arc<Vote>,
    pub(super) token: FencingToken,
}

/// The state of an acquisition.
pub(super) enum State {
    /// It has no lease.
    Open,
    Held(Lease),
    GivenUp,
}

/// The error for an acquisition that was given up.
pub(super) fn given_up(effect: Effect) -> Error {
    Error::new(ErrorKind::IdReused, effect, "the lease id was released or given up before")
}

impl Leases {
    pub(super) fn new(runtime: Runtime) -> Self {
        Self { known: Mutex::default(), runtime }
    }

    pub(super) fn state(&self, acquisition_id: &AcquisitionId) -> State {
        match self.known().acquisitions.get(acquisition_id) {
            Some(Acquisition { given_up: Some(_), .. }) => State::GivenUp,
            Some(Acquisition { lease: Some(lease), .. }) => State::Held(lease.clone()),
            Some(_) | None => State::Open,
        }
    }

    /// Notes that this vote is about to be requested.
    pub(super) fn add_vote(&self, acquisition_id: &AcquisitionId, vote: Arc<Vote>) {
        self.known().acquisitions.entry(acquisition_id.clone()).or_default().votes.push(vote);
    }

    /// The votes of tries that have ended before they had won, or had given most of them back.
    pub(super) fn left_over(&self, acquisition_id: &AcquisitionId) -> Vec<Arc<Vote>> {
        match self.known().acquisitions.get(acquisition_id) {
            Some(Acquisition { votes, lease: None, given_up: None }) => {
                votes.iter().filter(|vote| vote.has_try_ended()).cloned().collect()
            }
            Some(_) | None => Vec::new(),
        }
    }

    /// Notes that this vote was withdrawn, and no longer belongs to the acquisition.
    pub(super) fn remove_vote(&self, acquisition_id: &AcquisitionId, vote: &Vote) {
        let mut known = self.known();
        let Some(acquisition) = known.acquisitions.get_mut(acquisition_id) else { return };
        acquisition.votes.retain(|other| other.id != vote.id);
        acquisition.lease.take_if(|lease| lease.vote.id == vote.id);

        if acquisition.votes.is_empty() && acquisition.given_up.is_none() {
            known.acquisitions.remove(acquisition_id);
        }
    }

    /// Notes that a majority voted for the lease. Returns false if the acquisition was given up in
    /// the meantime.
    pub(super) fn record_win(&self, acquisition_id: &AcquisitionId, lease: Lease) -> bool {
        let mut known = self.known();
        match known.acquisitions.get_mut(acquisition_id) {
            Some(acquisition) if acquisition.given_up.is_none() => {
                acquisition.lease = Some(lease);
                true
            }
            Some(_) | None => false,
        }
    }

    /// Gives the acquisition up for good. Returns the votes that nodes may have.
    pub(super) fn give_up(&self, acquisition_id: &AcquisitionId) -> Vec<Arc<Vote>> {
        let mut known = self.known();
        let acquisition = known.acquisitions.entry(acquisition_id.clone()).or_default();
        acquisition.given_up = Some(self.runtime.now());
        acquisition.votes.clone()
    }

    /// Notes that a majority has responded to the release of an acquisition.
    pub(super) fn record_release(&self, acquisition_id: &AcquisitionId) {
        if let Some(acquisition) = self.known().acquisitions.get_mut(acquisition_id) {
            let given_up = Some(self.runtime.now());
            *acquisition = Acquisition { given_up, ..Acquisition::default() };
        }
    }

    /// Locks the acquisitions. If a sweep is due, it first removes those that no longer matter.
    fn known(&self) -> MutexGuard<'_, Known> {
        let now = self.runtime.now();
        let mut known = self.known.lock();
        if now >= known.sweep {
            known.acquisitions.retain(|_, acquisition| acquisition.is_needed(now));
            known.sweep = now + ID_RETENTION / 4;
        }
        known
    }
}

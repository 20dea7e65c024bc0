//! An epoch of a server, as this process knows it.

use std::{
    sync::{
        MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use leasehold::{__internal::Mutex, Holder, Timestamp};

use crate::{
    reply::Listed,
    timing::{BEAT, GRACE},
};

/// How a new record begins: its format, and `-` since nothing is stored beside the lease yet.
const HEAD: &str = "lh1 - ";

/// The mark of a client without quarantine, which does not ask for epochs.
const NO_MARK: &str = "------------------------";

/// An epoch of a server: one process (`run_id`) with one replication history (`master_replid`). A
/// restart or a failover begins the next one, perhaps without some of the data.
#[derive(Debug)]
pub(crate) struct Epoch {
    /// [`HEAD`], and its mark.
    head: String,
    origin: EpochOrigin,
    /// When this process first connected in it.
    met: Timestamp,
    /// Whether every lease of this process was reclaimed in it.
    settled: AtomicBool,
    /// Whether its latest releases were reclaimed too.
    releases: AtomicBool,
    /// Whether the server grants new locks.
    open: AtomicBool,
    /// Whether this process has turned to another epoch. Then no answer from this one counts any
    /// more.
    over: AtomicBool,
    /// Whether it was logged that the server grants no new locks, and that it waits for processes.
    closed: AtomicBool,
    awaits: AtomicBool,
    /// How many leases this process has reclaimed in it.
    reclaimed: AtomicUsize,
    last_answer: Mutex<LastAnswer>,
}

/// How a process comes to an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EpochOrigin {
    New,
    /// The server is the same, and may have been flushed.
    Again,
    /// From an epoch that began later. Other holders come back from there, too.
    Back,
}

/// What the server grants now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grants {
    /// All locks.
    All,
    /// No new locks for a moment. No process is awaited.
    Soon,
    /// No new locks before the awaited processes are back, or their leases are over.
    Awaits,
}

/// How many of the awaited processes are named.
const NAMED: usize = 5;

/// What the server answered last.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastAnswer {
    /// The name on the server under which the epoch is recorded.
    pub(crate) life: String,
    /// When the epoch was first recorded, in µs of the server's clock.
    pub(crate) since: u64,
    /// When the server answered, on its own clock, and when the call was sent, on ours.
    pub(crate) at: u64,
    pub(crate) sent: Timestamp,
    /// The latest end of the quarantine. Zero if there is none.
    pub(crate) closed: u64,
    /// Its earliest end, unless an operator ends it.
    pub(crate) earliest_end: Timestamp,
    /// How many processes may hold leases and have not come back, and who some of them are.
    pub(crate) awaited: usize,
    pub(crate) names: Vec<Holder>,
    /// From when no old primary serves an awaited process any more, if that is known.
    pub(crate) extends_from: Option<Timestamp>,
}

impl LastAnswer {
    /// Reads an answer. The call was sent at `sent`, and answered at `now`.
    pub(crate) fn of(listed: &Listed, life: String, sent: Timestamp, now: Timestamp) -> Self {
        let not_yet = Duration::from_micros(listed.extends_from.saturating_sub(listed.now));
        let latest = listed.awaited.iter().map(|(_, ends)| *ends).max().unwrap_or_default();
        let names = listed.awaited.iter().rev().take(NAMED).map(|(name, _)| who(name));
        Self {
            life,
            since: listed.since,
            at: listed.now,
            sent,
            closed: if listed.closed == 0 { 0 } else { listed.closed.max(latest) },
            earliest_end: sent + Duration::from_micros(listed.closed.saturating_sub(listed.now)),
            awaited: listed.awaited.len(),
            names: names.collect(),
            extends_from: (listed.extends_from != 0).then(|| now + not_yet),
        }
    }

    pub(crate) const fn grants(&self) -> Grants {
        match (self.closed, self.awaited) {
            (0, _) => Grants::All,
            (_, 0) => Grants::Soon,
            _ => Grants::Awaits,
        }
    }
}

/// The process with this name in the lists.
pub(crate) fn who(name: &str) -> Holder {
    match name.split_once(' ') {
        Some((_id, holder)) => Holder::decode(holder),
        // An entry for older versions, which keep no list.
        None => Holder::new(format!("{name} versions of leasehold-redis")).unwrap_or_default(),
    }
}

impl Epoch {
    pub(crate) fn new(mark: &str, origin: EpochOrigin, met: Timestamp) -> Self {
        Self {
            head: [HEAD, mark].concat(),
            origin,
            met,
            settled: AtomicBool::new(false),
            releases: AtomicBool::new(false),
            open: AtomicBool::new(false),
            over: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            awaits: AtomicBool::new(false),
            reclaimed: AtomicUsize::new(0),
            last_answer: Mutex::default(),
        }
    }

    /// The only epoch of a client without quarantine, which trusts every server.
    pub(crate) fn untracked() -> Self {
        let epoch = Self::new(NO_MARK, EpochOrigin::New, Timestamp::ORIGIN);
        epoch.settled.store(true, Ordering::Relaxed);
        epoch.open.store(true, Ordering::Relaxed);
        epoch
    }

    pub(crate) fn mark(&self) -> &str {
        &self.head[HEAD.len()..]
    }

    /// The beginning of a new record, up to the epoch's mark.
    pub(crate) fn record_head(&self) -> &str {
        &self.head
    }

    pub(crate) fn is_tracked(&self) -> bool {
        !self.mark().starts_with('-')
    }

    pub(crate) fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Ordering::Acquire)
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.settled.load(Ordering::Acquire)
    }

    /// Counts leases that were reclaimed in this epoch.
    pub(crate) fn reclaim(&self, leases: usize) {
        self.reclaimed.fetch_add(leases, Ordering::Relaxed);
    }

    pub(crate) fn settle(&self) {
        self.settled.store(true, Ordering::Release);
    }

    pub(crate) fn has_releases(&self) -> bool {
        self.releases.load(Ordering::Relaxed)
    }

    pub(crate) fn got_releases(&self) {
        self.releases.store(true, Ordering::Relaxed);
    }

    pub(crate) fn reclaimed(&self) -> usize {
        self.reclaimed.load(Ordering::Relaxed)
    }

    /// Whether to log that no new locks are granted. True only once.
    pub(crate) fn say_closed(&self) -> bool {
        !self.closed.swap(true, Ordering::Relaxed)
    }

    /// Whether to log that new locks are granted again. True only once, and only if the opposite
    /// was logged.
    pub(crate) fn say_open(&self) -> bool {
        self.closed.swap(false, Ordering::Relaxed)
    }

    /// Whether to log which processes are awaited. True only once.
    pub(crate) fn say_awaits(&self) -> bool {
        !self.awaits.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn end(&self) {
        self.over.store(true, Ordering::Release);
    }

    /// Since when this process knows the epoch, as an argument of the heartbeat script.
    pub(crate) fn knows(&self) -> String {
        match self.origin {
            _ if self.has_answer() => self.last_answer().since.to_string(),
            EpochOrigin::New | EpochOrigin::Again => "new".to_owned(),
            EpochOrigin::Back => "back".to_owned(),
        }
    }

    /// How long it must stay closed if it is new to the server too. A flush ends no connection, so
    /// a holder that does not listen notices it only with its next heartbeat.
    pub(crate) fn least_quarantine(&self) -> Duration {
        if self.origin == EpochOrigin::Again { BEAT + GRACE } else { Duration::ZERO }
    }

    /// Whether the server has answered a heartbeat of this process in this epoch.
    pub(crate) fn has_answer(&self) -> bool {
        self.last_answer().at != 0
    }

    /// When it was first recorded, on our clock. That may have been a round trip later.
    pub(crate) fn began(&self) -> Timestamp {
        let last = self.last_answer();
        last.sent.before(Duration::from_micros(last.at.saturating_sub(last.since)))
    }

    pub(crate) const fn met(&self) -> Timestamp {
        self.met
    }

    /// What the server answered last.
    pub(crate) fn last_answer(&self) -> MutexGuard<'_, LastAnswer> {
        self.last_answer.lock()
    }

    /// Takes note of an answer.
    pub(crate) fn note_answer(&self, last: LastAnswer) {
        self.open.store(last.closed == 0, Ordering::Release);
        *self.last_answer() = last;
    }

    /// Some of the processes that may hold leases and have not come back.
    pub(crate) fn missing_holders(&self) -> Vec<Holder> {
        self.last_answer().names.clone()
    }

    /// How much longer the quarantine lasts at most.
    pub(crate) fn remaining_quarantine(&self, now: Timestamp) -> Duration {
        let last = self.last_answer();
        let left = Duration::from_micros(last.closed.saturating_sub(last.at));
        left.saturating_sub(now.since(last.sent))
    }

    /// The quarantine as an argument for scripts that grant locks, which call it `trust`: its
    /// latest end in µs, or empty if there is none.
    pub(crate) fn quarantine_arg(&self) -> String {
        if self.is_open() { String::new() } else { self.last_answer().closed.max(1).to_string() }
    }
}

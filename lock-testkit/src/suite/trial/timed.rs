//! Runs test vectors on a backend whose clock the suite does not control.
//!
//! A vector schedules its steps at exact offsets (`Duration`s). In real time (`Timestamp`s), only
//! their order relative to expiries can be preserved. Each step waits until all earlier expiries
//! have certainly happened, and must complete before the next one can. If it does not, the run is
//! [late](TimedMachine::is_late) and proves nothing.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use leasehold::{Capability, KeyState, LeaseId, LockKey, Timestamp, backend::AcquireRequest};

use super::{MAX_TRANSIT, Trial};
use crate::vectors::{Answer, Calls, Event, Machine, Operation, Outcome};

/// A [`Machine`] that maps a vector's schedule to real time.
pub(crate) struct TimedMachine<'a> {
    trial: &'a Trial,
    calls: Calls,
    /// The request of every `acquire` so far.
    wait_requests: Vec<AcquireRequest>,
    expiries: Vec<Expiry>,
    /// Whether to keep steps apart in time, so that an extension moves the expiry by more than the
    /// clocks may differ.
    paced: bool,
    /// The offset of the current step in the vector.
    step_offset: Duration,
    /// When the current step started.
    step_start: Timestamp,
    /// The earliest time at which a wait can have completed in the current step.
    earliest_wake: Timestamp,
    /// From the request to the response of the last inspection.
    last_inspection: Range<Timestamp>,
    late: bool,
    /// For each released id, a lower bound on the time of its last release.
    released_at: BTreeMap<LeaseId, Timestamp>,
    may_have_forgotten: bool,
}

/// The end of a lease, a minimum hold or a wait.
struct Expiry {
    /// Its offset in the vector.
    at: Duration,
    /// In real time, it happens between `earliest` and `latest`.
    earliest: Timestamp,
    latest: Timestamp,
    /// The TTL, minimum hold or timeout.
    length: Duration,
}

impl<'a> TimedMachine<'a> {
    pub(crate) fn new(trial: &'a Trial, paced: bool) -> Self {
        let now = trial.now();
        Self {
            trial,
            calls: Calls::new(Arc::clone(&trial.backend)),
            wait_requests: Vec::new(),
            expiries: Vec::new(),
            paced,
            step_offset: Duration::ZERO,
            step_start: now,
            earliest_wake: now,
            last_inspection: now..now,
            late: false,
            released_at: BTreeMap::new(),
            may_have_forgotten: false,
        }
    }

    /// Returns whether a step may have completed after an expiry that it should precede.
    pub(crate) const fn is_late(&self) -> bool {
        self.late
    }

    /// Returns whether the last step reused an id released so long ago that it may be forgotten.
    pub(crate) const fn may_have_forgotten(&self) -> bool {
        self.may_have_forgotten
    }

    /// Records the release of an id, or the reuse of a released one.
    fn track_released_ids(&mut self, operation: &Operation, sent: Timestamp) {
        self.may_have_forgotten = false;
        match operation {
            Operation::Release { id, .. } | Operation::Cancel { id, .. } => {
                self.released_at.insert(*id, sent);
            }
            Operation::TryAcquire(request) | Operation::Acquire { request, .. } => {
                let released_at = self.released_at.get(&request.id());
                self.may_have_forgotten =
                    released_at.is_some_and(|time| *time + MAX_TRANSIT < self.trial.now());
            }
            _ => {}
        }
    }

    /// Sleeps until the step at offset `at` can start.
    async fn advance_to(&mut self, at: Duration) {
        let (due, upcoming): (Vec<_>, Vec<_>) =
            self.expiries.iter().partition(|expiry| expiry.at <= at);
        let now = self.trial.now();

        // Every expiry that precedes the step must have happened.
        let last_due =
            due.iter().map(|expiry| expiry.latest + self.trial.slack(expiry.length)).max();
        let ready = last_due.unwrap_or(now).max(now);

        // A paced step follows the vector's schedule, but uses at most half of the time that is
        // left before the next expiry.
        let next_expiry =
            upcoming.iter().map(|expiry| expiry.earliest).min().filter(|_| self.paced);
        let paced_start = next_expiry.map(|next| {
            let scheduled = self.step_start + (at - self.step_offset);
            scheduled.min(ready + next.since(ready) / 2)
        });

        let newly_due = due.iter().filter(|expiry| expiry.at > self.step_offset);
        let first_newly_due = newly_due.map(|expiry| expiry.earliest).min();
        self.trial.sleep_until(paced_start.unwrap_or(ready).max(ready)).await;

        self.step_offset = at;
        self.step_start = self.trial.now();
        self.earliest_wake = first_newly_due.unwrap_or(now);
    }

    /// Records the expiry of something that lasts `length`. It started at offset `at` in the
    /// vector, and between `earliest` and now in real time.
    fn add_expiry(&mut self, at: Duration, length: Duration, earliest: Timestamp) {
        let earliest = earliest + length;
        let latest = self.trial.now() + length;
        self.expiries.push(Expiry { at: at.saturating_add(length), earliest, latest, length });
    }

    fn record_grant(&mut self, at: Duration, request: &AcquireRequest, earliest: Timestamp) {
        for length in [Some(request.ttl().get()), request.min_hold()].into_iter().flatten() {
            self.add_expiry(at, length, earliest);
        }
    }

    /// Collects the waits that have completed since the last call.
    async fn events(&mut self) -> Vec<Event> {
        self.trial.settle().await;
        let events = self.calls.events().await;

        for event in &events {
            let id = match event {
                Event::Granted { id, .. } => id,
                Event::TimedOut { id } => {
                    self.released_at.insert(*id, self.earliest_wake);
                    continue;
                }
            };

            let request = self.wait_requests.iter().find(|request| request.id() == *id).cloned();
            if let Some(request) = request {
                self.record_grant(self.step_offset, &request, self.earliest_wake);
            }
        }
        events
    }

    /// Starts an `acquire`, and waits until it completes or appears in the queue.
    async fn acquire(&mut self, request: &AcquireRequest, deadline: Duration) -> Outcome {
        let at = self.step_offset;
        let now = self.step_start;
        let timeout = deadline.saturating_sub(at);
        self.calls.wait(request, now + timeout);
        self.wait_requests.push(request.clone());
        if !timeout.is_zero() && deadline < Duration::MAX {
            self.add_expiry(at, timeout, now);
        }

        loop {
            self.trial.settle().await;
            if let Some(outcome) = self.calls.answered().await {
                return outcome;
            }

            let state = self.calls.inspect(request.key()).await;
            if state.waiters.iter().any(|waiter| waiter.holder == *request.holder()) {
                return Outcome::Queued;
            }

            assert!(
                self.is_within_timeout(),
                "the acquire has neither returned nor joined the queue: {state:?}"
            );
            self.trial.tick().await;
        }
    }

    fn is_within_timeout(&self) -> bool {
        self.trial.now() < self.step_start + self.trial.timeout
    }

    fn record_lateness(&mut self) {
        let at = self.step_offset;
        let now = self.trial.now();
        let may_have_passed = |expiry: &Expiry| now + expiry.length / 20 >= expiry.earliest;
        self.late |= self.expiries.iter().any(|expiry| expiry.at > at && may_have_passed(expiry));
    }
}

#[async_trait]
impl Machine for TimedMachine<'_> {
    fn can(&self, capability: Capability) -> bool {
        self.trial.has(capability)
    }

    async fn apply(&mut self, at: Duration, operation: &Operation) -> Answer {
        self.advance_to(at).await;
        let mut events = self.events().await;

        let sent = self.trial.now();
        let outcome = match operation {
            Operation::Acquire { request, deadline } => self.acquire(request, *deadline).await,
            other => self.calls.make(other).await,
        };

        self.track_released_ids(operation, sent);
        match (&outcome, operation) {
            (
                Outcome::Granted(_),
                Operation::TryAcquire(request) | Operation::Acquire { request, .. },
            ) => self.record_grant(at, request, sent),
            (Outcome::Extended, Operation::Extend { ttl, .. }) => {
                self.add_expiry(at, ttl.get(), sent);
            }
            _ => {}
        }

        events.extend(self.events().await);
        self.record_lateness();
        Answer { outcome, events }
    }

    async fn inspect(&mut self, _at: Duration, key: &LockKey) -> KeyState {
        let sent = self.trial.now();
        let state = self.calls.inspect(key).await;
        self.last_inspection = sent..self.trial.now();
        self.record_lateness();
        state
    }

    async fn later(&mut self) -> Option<Vec<Event>> {
        if !self.is_within_timeout() {
            return None;
        }

        self.trial.tick().await;
        let events = self.events().await;
        self.record_lateness();
        Some(events)
    }

    fn ends(&self, _at: Duration, remaining: Duration, ends: Duration) -> bool {
        let sent = self.last_inspection.start;
        let received = self.last_inspection.end;

        self.expiries.iter().filter(|expiry| expiry.at == ends).any(|expiry| {
            let slack = self.trial.slack(expiry.length);
            sent + remaining <= expiry.latest + slack
                && expiry.earliest <= received + remaining + slack
        })
    }
}

//! Compares the backend's state with the model's at the end of each round.
//!
//! Holders, modes, permits and waiters must be equal. Tokens and times differ between backends, so
//! they are checked against earlier observations and tolerances instead.

use std::time::Duration;

use futures::future::{try_join, try_join_all};
use leasehold::{
    KeyState, KeySummary, LeaseInfo, LockKey, Timestamp,
    backend::{AcquireRequest, Raise},
};

use super::{
    linearize::{Event, Outcome, linearizations},
    model::{Change, Model},
    observed::{Observed, ObservedLease},
    player::Player,
    tolerance::Tolerance,
};
use crate::call::{Request, Response};

/// The backend's state, read between `sent` and `received`.
struct Snapshot {
    sent: Timestamp,
    received: Timestamp,
    keys: Vec<(KeyState, KeySummary)>,
    /// The result of each waiter's `acquire`, or `None` if it is pending.
    wait_results: Vec<Option<String>>,
}

impl Player<'_> {
    /// Ends a round by finding an order of `events` that explains both their responses and the
    /// backend's state. The model continues from that order.
    pub(super) async fn finish_round(&mut self, events: &[Event]) -> Result<(), String> {
        let trial = self.trial;
        let round_start = self.model.now;
        self.observed.allow_lag(trial.now().since(round_start));
        self.record_responses(events)?;
        let candidates = linearizations(&self.model, events)?;

        // Background work and reconnects take time, so the state may only match eventually.
        let may_settle_late = std::mem::take(&mut self.may_settle_late) || !self.waiters.is_empty();
        let timeout = if may_settle_late || trial.has_restarted() {
            trial.timeout() / 2
        } else {
            Duration::ZERO
        };
        let deadline = trial.now() + timeout;

        loop {
            trial.settle().await;
            let mismatch = match self.take_snapshot().await {
                Ok(snapshot) => match self.adopt(&candidates, &snapshot, round_start) {
                    Ok(()) => return Ok(()),
                    Err(mismatch) => mismatch,
                },
                Err(error) => format!("the backend failed: {error}"),
            };

            if trial.now() >= deadline {
                return Err(mismatch);
            }
            trial.tick().await;
        }
    }

    /// Records the tokens that `events` granted or raised, and the leases they may have revoked.
    pub(super) fn record_responses(&mut self, events: &[Event]) -> Result<(), String> {
        let now = self.trial.now();
        let calls = || {
            events.iter().filter_map(|event| match &event.change {
                Change::Call(call) => Some((call, &event.outcome)),
                _ => None,
            })
        };

        for (call, outcome) in calls() {
            match (call, outcome) {
                (Request::Revoke(key), _) => {
                    let live = self.live_leases().into_iter().filter(|target| target.key == *key);
                    self.revoked.extend(live.map(|target| target.request.id()));

                    let concurrent = calls().filter_map(|(call, _)| call.acquire_request());
                    self.revoked.extend(concurrent.map(AcquireRequest::id));
                }
                (
                    Request::Raise { key, id, token },
                    Outcome::Returned(Ok(Response::Raise(Raise::Raised))),
                ) => {
                    let request = self.requests.iter().find(|request| request.id() == *id);
                    let lease_key =
                        request.map(|request| (key.clone(), request.holder().to_string()));
                    let lease =
                        lease_key.and_then(|lease_key| self.observed.leases.get_mut(&lease_key));
                    if let Some(lease) = lease {
                        lease.token = lease.token.max(*token);
                    }
                }
                (call, Outcome::Returned(Ok(response))) => {
                    let Some((request, grant)) = call.acquire_request().zip(response.grant())
                    else {
                        continue;
                    };
                    for key in request.keys() {
                        self.observed
                            .record(key, request.holder(), grant.token, now)
                            .map_err(|mismatch| format!("{} {mismatch}", request.holder()))?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn take_snapshot(&mut self) -> leasehold::Result<Snapshot> {
        let backend = &self.trial.backend;
        let sent = self.trial.now();

        let read = |key| try_join(backend.inspect(key), backend.summary(key));
        let keys = try_join_all(self.keys.iter().map(read)).await?;
        let wait_results = self.waiters.iter_mut().map(|waiter| waiter.wait_result()).collect();
        Ok(Snapshot { sent, received: self.trial.now(), keys, wait_results })
    }

    /// Adopts the first candidate that matches `snapshot`. Otherwise returns the first mismatch.
    fn adopt(
        &mut self,
        candidates: &[Model],
        snapshot: &Snapshot,
        round_start: Timestamp,
    ) -> Result<(), String> {
        let mut first_mismatch = None;
        for candidate in candidates {
            match self.compare(candidate, snapshot, round_start) {
                Ok(observed) => {
                    self.model = candidate.clone();
                    self.observed = observed;
                    self.observed.end_round();
                    self.waiters
                        .retain(|waiter| candidate.wait_result(waiter.request.id()).is_none());
                    return Ok(());
                }
                Err(mismatch) => drop(first_mismatch.get_or_insert(mismatch)),
            }
        }

        Err(first_mismatch.unwrap_or_default())
    }

    /// Compares one candidate with `snapshot`, and returns the updated observations if they match.
    fn compare(
        &self,
        model: &Model,
        snapshot: &Snapshot,
        round_start: Timestamp,
    ) -> Result<Observed, String> {
        for (waiter, wait_result) in self.waiters.iter().zip(&snapshot.wait_results) {
            let what = format!("the acquire of {} has the result", waiter.request.holder());
            check_eq(&what, &wait_result.as_deref(), &model.wait_result(waiter.request.id()))?;
        }

        let mut observed = self.observed.clone();
        for (key, (state, summary)) in self.keys.iter().zip(&snapshot.keys) {
            let expected = model.inspect(key);
            let name = self.key_name(key);
            check_eq(&format!("{name} shows"), &describe_state(state), &describe_state(&expected))?;

            let expected_totals = totals(&KeySummary::from(state));
            check_eq(&format!("the summary of {name} is"), &totals(summary), &expected_totals)?;

            for (actual, expected) in
                leases_by_holder(state).into_iter().zip(leases_by_holder(&expected))
            {
                if observed.token(key, &actual.holder).is_none() {
                    // A waiter's grant can have happened at any time before it was first seen.
                    observed.allow_lag(snapshot.received.since(round_start));
                }

                let expiry = model.now + expected.remaining;
                self.compare_lease(key, actual, expiry, snapshot, &mut observed)
                    .map_err(|mismatch| format!("{} on {name} {mismatch}", actual.holder))?;
            }
        }
        Ok(observed)
    }

    /// Checks the remaining time, token and age of a lease, given its `expiry` in the model.
    fn compare_lease(
        &self,
        key: &LockKey,
        actual: &LeaseInfo,
        expiry: Timestamp,
        &Snapshot { sent, received, .. }: &Snapshot,
        observed: &mut Observed,
    ) -> Result<(), String> {
        let tolerance = Tolerance::new(self.trial, received.since(self.started_at), observed.lag);

        // The backend read its clock at some time between `sent` and `received`.
        let min = expiry.since(received).saturating_sub(tolerance.early_expiry());
        let max = (expiry + tolerance.late_expiry()).since(sent);
        if !(min..=max).contains(&actual.remaining) {
            return Err(format!("has {:?} left, not {min:?} to {max:?}", actual.remaining));
        }

        let ObservedLease { token, since } =
            observed.record(key, &actual.holder, actual.token, received)?;
        check_eq("has the token", &actual.token, &token)?;

        let min_age = tolerance.min_age(sent.since(since));
        if actual.age < min_age {
            return Err(format!("is {:?} old, not {min_age:?} or more", actual.age));
        }
        Ok(())
    }

    /// Checks that the backend has reported only actual revocations. After a restart, it may also
    /// report any lease that is no longer live.
    pub(super) fn check_revocation_notices(&self) -> Result<(), String> {
        let live_requests =
            || self.live_leases().into_iter().map(|target| target.request).collect();
        let requests =
            if self.trial.has_restarted() { live_requests() } else { self.requests.clone() };

        let notified = self.notified.0.lock();
        let is_spurious = |request: &&AcquireRequest| {
            notified.contains(&request.id()) && !self.revoked.contains(&request.id())
        };
        requests.iter().find(is_spurious).map_or(Ok(()), |request| {
            Err(format!("{} was reported as revoked, and was not", request.holder()))
        })
    }
}

/// Like `assert_eq!`, but returns the mismatch, so that the sequence can be shrunk.
pub(super) fn check_eq<T: PartialEq + std::fmt::Debug>(
    what: &str,
    actual: &T,
    expected: &T,
) -> Result<(), String> {
    if actual == expected { Ok(()) } else { Err(format!("{what} {actual:?}, not {expected:?}")) }
}

/// Sorts the leases by holder, because those granted together have no defined order.
fn leases_by_holder(state: &KeyState) -> Vec<&LeaseInfo> {
    let mut leases: Vec<_> = state.leases.iter().collect();
    leases.sort_by_key(|lease| lease.holder.to_string());
    leases
}

/// Describes a key's leases and waiters, omitting tokens and times.
pub(super) fn describe_state(state: &KeyState) -> Vec<String> {
    let leases = leases_by_holder(state).into_iter().map(|lease| {
        let released = if lease.released { ", released" } else { "" };
        format!("{} ({:?}, {} permits{released})", lease.holder, lease.mode, lease.permits)
    });
    let waiters = state.waiters.iter().map(|waiter| {
        format!("{} waits ({:?}, {} permits)", waiter.holder, waiter.mode, waiter.permits)
    });
    leases.chain(waiters).collect()
}

fn totals(summary: &KeySummary) -> impl PartialEq + std::fmt::Debug + use<> {
    let exclusive = summary.exclusive.as_ref().map(|lease| (lease.holder.clone(), lease.token));
    (exclusive, summary.permits, summary.limit)
}

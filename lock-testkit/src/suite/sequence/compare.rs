//! Compares the keys of the backend with those of the reference.

use std::{collections::BTreeMap, time::Duration};

use futures::future::{try_join, try_join_all};
use leasehold::{
    FencingToken, Holder, KeyState, KeySummary, LeaseInfo, LockKey, Timestamp,
    backend::{AcquireRequest, Raise},
};

use super::{
    order::{Event, Known, outcomes},
    player::Player,
    reference::{Change, Reference},
};
use crate::call::{Request, Response};

/// What the backend has shown that the reference can't know: tokens, and how late it may be.
#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    /// The token of each lease, by key and holder, and since when it is certainly there.
    leases: BTreeMap<(LockKey, String), (FencingToken, Timestamp)>,
    /// The greatest token of each key before the present round.
    newest: BTreeMap<LockKey, FencingToken>,
    /// How much later than in the reference a call may have taken effect in the backend.
    lag: Duration,
}

impl Observed {
    pub(super) fn token(&self, key: &LockKey, holder: &Holder) -> Option<FencingToken> {
        self.leases.get(&(key.clone(), holder.to_string())).map(|(token, _)| *token)
    }

    pub(super) fn allow_a_lag_of(&mut self, lag: Duration) {
        self.lag = self.lag.max(lag);
    }

    /// Lets the ages of all leases begin anew, as they may in a restart.
    pub(super) fn forget_ages(&mut self, now: Timestamp) {
        self.leases.values_mut().for_each(|(_, since)| *since = now);
    }

    /// Notes a lease unless it is known, and returns its token and since when it is there.
    fn note(
        &mut self,
        (key, holder): (&LockKey, &Holder),
        token: FencingToken,
        now: Timestamp,
    ) -> Result<(FencingToken, Timestamp), String> {
        let newest = self.newest.get(key).copied();
        if self.token(key, holder).is_none() && Some(token) <= newest {
            return Err(format!("has the token {token}, which is not above {newest:?}"));
        }
        Ok(*self.leases.entry((key.clone(), holder.to_string())).or_insert((token, now)))
    }

    fn end_round(&mut self) {
        for ((key, _), (token, _)) in &self.leases {
            let newest = self.newest.entry(key.clone()).or_insert(*token);
            *newest = (*newest).max(*token);
        }
    }
}

/// One reading of all keys and waits.
struct Reading {
    asked: Timestamp,
    answered: Timestamp,
    keys: Vec<(KeyState, KeySummary)>,
    endings: Vec<Option<String>>,
}

impl Player<'_> {
    /// Ends a round: finds an order of its events that explains their answers, and after which the
    /// reference shows what the backend does.
    pub(super) async fn conclude(&mut self, events: &[Event]) -> Result<(), String> {
        let (trial, began) = (self.trial, self.reference.now);
        self.observed.allow_a_lag_of(trial.now().since(began));
        self.note_answers(events)?;
        let candidates = outcomes(&self.reference, events)?;
        let is_patient = std::mem::take(&mut self.is_patient) || !self.waiters.is_empty();
        let timeout =
            if is_patient || trial.has_restarted() { trial.timeout() / 2 } else { Duration::ZERO };
        let end = trial.now() + timeout;
        loop {
            trial.settle().await;
            let mismatch = match self.read().await {
                Ok(reading) => match self.adopt(&candidates, &reading, began) {
                    Ok(()) => return Ok(()),
                    Err(mismatch) => mismatch,
                },
                Err(error) => format!("the backend failed: {error}"),
            };
            if trial.now() >= end {
                return Err(mismatch);
            }
            trial.step().await;
        }
    }

    /// Notes the tokens that these events granted or raised, and the leases that they revoked.
    pub(super) fn note_answers(&mut self, events: &[Event]) -> Result<(), String> {
        let now = self.trial.now();
        let calls = || {
            events.iter().filter_map(|event| match &event.change {
                Change::Call(call) => Some((call, &event.known)),
                _ => None,
            })
        };
        for (call, known) in calls() {
            match (call, known) {
                (Request::Revoke(key), _) => {
                    let before = self.live().into_iter().filter(|(of, _)| of == key);
                    self.revoked.extend(before.map(|(_, request)| request.id()));
                    let beside = calls().filter_map(|(call, _)| call.acquire_request());
                    self.revoked.extend(beside.map(AcquireRequest::id));
                }
                (
                    Request::Raise { key, id, token },
                    Known::Answer(Ok(Response::Raise(Raise::Raised))),
                ) => {
                    let request = self.requests.iter().find(|request| request.id() == *id);
                    let place = request.map(|request| (key.clone(), request.holder().to_string()));
                    if let Some((known, _)) = place.and_then(|it| self.observed.leases.get_mut(&it))
                    {
                        *known = (*known).max(*token);
                    }
                }
                (call, Known::Answer(Ok(answer))) => {
                    let Some((request, grant)) = call.acquire_request().zip(answer.grant()) else {
                        continue;
                    };
                    for key in request.keys() {
                        let noted = self.observed.note((key, request.holder()), grant.token, now);
                        noted.map_err(|what| format!("{} {what}", request.holder()))?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn read(&mut self) -> leasehold::Result<Reading> {
        let (backend, asked) = (&self.trial.backend, self.trial.now());
        let read = |key| try_join(backend.inspect(key), backend.summary(key));
        let keys = try_join_all(self.keys.iter().map(read)).await?;
        let endings = self.waiters.iter_mut().map(|waiter| waiter.ending()).collect();
        Ok(Reading { asked, answered: self.trial.now(), keys, endings })
    }

    /// Goes on with the first candidate that fits the reading. The error is about the first of all.
    fn adopt(
        &mut self,
        candidates: &[Reference],
        reading: &Reading,
        round_began: Timestamp,
    ) -> Result<(), String> {
        let mut first = None;
        for candidate in candidates {
            match self.compare(candidate, reading, round_began) {
                Ok(observed) => {
                    (self.reference, self.observed) = (candidate.clone(), observed);
                    self.observed.end_round();
                    self.waiters.retain(|it| candidate.ending(it.request.id()).is_none());
                    return Ok(());
                }
                Err(mismatch) => drop(first.get_or_insert(mismatch)),
            }
        }
        Err(first.unwrap_or_default())
    }

    fn compare(
        &self,
        reference: &Reference,
        reading: &Reading,
        round_began: Timestamp,
    ) -> Result<Observed, String> {
        for (waiter, ending) in self.waiters.iter().zip(&reading.endings) {
            let what = format!("the acquire of {} has the result", waiter.request.holder());
            same(&what, &ending.as_deref(), &reference.ending(waiter.request.id()))?;
        }
        let mut observed = self.observed.clone();
        for (key, (state, summary)) in self.keys.iter().zip(&reading.keys) {
            let (expected, name) = (reference.shows(key), self.name(key));
            same(&format!("{name} shows"), &shape(state), &shape(&expected))?;
            let of_state = totals(&KeySummary::from(state));
            same(&format!("the summary of {name} is"), &totals(summary), &of_state)?;
            for (shown, expected) in by_holder(state).into_iter().zip(by_holder(&expected)) {
                if observed.token(key, &shown.holder).is_none() {
                    // A waiter may be granted until its lease is first seen.
                    observed.allow_a_lag_of(reading.answered.since(round_began));
                }
                let end = reference.now + expected.remaining;
                let compared = self.compare_lease(key, shown, end, reading, &mut observed);
                compared.map_err(|what| format!("{} on {name} {what}", shown.holder))?;
            }
        }
        Ok(observed)
    }

    /// Compares the times and the token of a lease that has this `end` in the reference.
    fn compare_lease(
        &self,
        key: &LockKey,
        shown: &LeaseInfo,
        end: Timestamp,
        &Reading { asked, answered, .. }: &Reading,
        observed: &mut Observed,
    ) -> Result<(), String> {
        let trial = self.trial;
        let slack = if trial.is_virtual() { Duration::ZERO } else { trial.long().get() / 100 };
        // In real time the backend's clock may run at another rate.
        let drift =
            if trial.is_virtual() { Duration::ZERO } else { answered.since(self.began) / 20 };
        let slack = slack + trial.resolution();
        let most = (end + (observed.lag + drift + trial.resolution() + slack / 6)).since(asked);
        let least = end.since(answered).saturating_sub(drift + slack);
        if !(least..=most).contains(&shown.remaining) {
            return Err(format!("has {:?} left, not {least:?} to {most:?}", shown.remaining));
        }
        let (token, since) = observed.note((key, &shown.holder), shown.token, answered)?;
        same("has the token", &shown.token, &token)?;
        let age = asked.since(since) * 19 / 20;
        if shown.age + slack < age {
            return Err(format!("is {:?} old, not {age:?} or more", shown.age));
        }
        Ok(())
    }

    /// Checks that the backend has reported no revocation but the true ones. After a restart it may
    /// report any lease that is gone.
    pub(super) fn compare_notices(&self) -> Result<(), String> {
        let live = || self.live().into_iter().map(|(_, request)| request).collect();
        let requests = if self.trial.has_restarted() { live() } else { self.requests.clone() };
        let notified = self.notified.0.lock();
        let wrong = |request: &&AcquireRequest| {
            notified.contains(&request.id()) && !self.revoked.contains(&request.id())
        };
        requests.iter().find(wrong).map_or(Ok(()), |request| {
            Err(format!("{} was reported as revoked, and was not", request.holder()))
        })
    }
}

pub(super) fn same<T: PartialEq + std::fmt::Debug>(
    what: &str,
    got: &T,
    expected: &T,
) -> Result<(), String> {
    if got == expected { Ok(()) } else { Err(format!("{what} {got:?}, not {expected:?}")) }
}

/// Leases that were granted together have no order.
fn by_holder(state: &KeyState) -> Vec<&LeaseInfo> {
    let mut leases: Vec<_> = state.leases.iter().collect();
    leases.sort_by_key(|lease| lease.holder.to_string());
    leases
}

/// What a key shows, without tokens and times.
pub(super) fn shape(state: &KeyState) -> Vec<String> {
    let leases = by_holder(state).into_iter().map(|lease| {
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

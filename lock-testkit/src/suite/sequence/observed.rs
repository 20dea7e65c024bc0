//! The tokens and times that the backend has reported, which the model cannot predict.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{FencingToken, Holder, LockKey, Timestamp};

/// The observations of one sequence so far.
#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    /// Every lease seen so far, by key and holder.
    pub(super) leases: BTreeMap<(LockKey, String), ObservedLease>,
    /// The greatest token of each key before the current round.
    max_token: BTreeMap<LockKey, FencingToken>,
    /// How much later a call may have taken effect in the backend than in the model.
    pub(super) lag: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ObservedLease {
    pub(super) token: FencingToken,
    /// When the lease was first seen, which gives a lower bound on its age.
    pub(super) since: Timestamp,
}

impl Observed {
    pub(super) fn token(&self, key: &LockKey, holder: &Holder) -> Option<FencingToken> {
        self.leases.get(&(key.clone(), holder.to_string())).map(|lease| lease.token)
    }

    /// Raises [`lag`](Self::lag) to at least this value.
    pub(super) fn allow_lag(&mut self, lag: Duration) {
        self.lag = self.lag.max(lag);
    }

    /// Counts the age of every lease from `now`, as a restarted server may.
    pub(super) fn reset_ages(&mut self, now: Timestamp) {
        self.leases.values_mut().for_each(|lease| lease.since = now);
    }

    /// Returns the first observation of a lease. A new token must exceed those of earlier rounds.
    pub(super) fn record(
        &mut self,
        key: &LockKey,
        holder: &Holder,
        token: FencingToken,
        now: Timestamp,
    ) -> Result<ObservedLease, String> {
        let max_token = self.max_token.get(key).copied();
        if self.token(key, holder).is_none() && Some(token) <= max_token {
            return Err(format!("has the token {token}, which is not above {max_token:?}"));
        }

        let entry = self.leases.entry((key.clone(), holder.to_string()));
        Ok(*entry.or_insert(ObservedLease { token, since: now }))
    }

    /// Makes the tokens seen so far the floor for those of later rounds.
    pub(super) fn end_round(&mut self) {
        for ((key, _), ObservedLease { token, .. }) in &self.leases {
            let max_token = self.max_token.entry(key.clone()).or_insert(*token);
            *max_token = (*max_token).max(*token);
        }
    }
}

//! The greatest token seen for each key: a lower one means that the server lost data.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use crate::{
    Effect, Error, ErrorKind, FencingToken, LockKey, Mode, Result, Timestamp,
    backend::{AcquireRequest, Grant},
    mutex::Mutex,
};

/// The most keys in each of the two generations.
const GENERATION_SIZE: usize = 32_768;

/// Remembers the greatest token of the keys used last, in bounded memory: when the newer of two
/// generations is full, the older is forgotten.
#[derive(Debug, Default)]
pub(super) struct SeenTokens(Mutex<Generations>);

#[derive(Debug, Default)]
struct Generations {
    newer: HashMap<LockKey, Seen, RandomState>,
    older: HashMap<LockKey, Seen, RandomState>,
}

/// A token, and an instant by which it was certainly granted.
#[derive(Clone, Copy, Debug)]
struct Seen {
    token: FencingToken,
    at: Timestamp,
}

impl Seen {
    /// Whether this token is greater than `token`, although it arrived before the earliest time at
    /// which `token` can have been granted. A lower token alone proves nothing, since the grants of
    /// permits can arrive in any order.
    fn contradicts(self, token: FencingToken, earliest_grant: Timestamp) -> bool {
        token < self.token && self.at < earliest_grant
    }
}

impl SeenTokens {
    /// Refuses a grant whose token is lower than an earlier one: the server lost data, so the lease
    /// protects nothing. The request was first sent at `first_sent`, and the grant has arrived by
    /// `now`.
    pub(super) fn check(
        &self,
        request: &AcquireRequest,
        grant: &Grant,
        first_sent: Timestamp,
        now: Timestamp,
    ) -> Result<()> {
        let earliest_grant = match request.mode() {
            Mode::Exclusive => grant.since,
            // `since` is when the request was sent last. If an earlier sending was granted, others
            // who share the key may have got greater tokens after that.
            Mode::Shared { .. } => first_sent,
        };

        for key in request.keys() {
            self.note(key, grant.token, earliest_grant, now).map_err(|greater| {
                let message = format!(
                    "fencing token went back from {greater} to {}: the server lost data",
                    grant.token
                );
                let error = Error::new(ErrorKind::FenceRegressed, Effect::Unknown, message);
                error.with_operation("acquire").with_key(key)
            })?;
        }
        Ok(())
    }

    /// Remembers a token that was granted no earlier than `earliest_grant` and has arrived by
    /// `now`. Fails with the remembered token if that is greater, though it arrived before that
    /// time.
    fn note(
        &self,
        key: &LockKey,
        token: FencingToken,
        earliest_grant: Timestamp,
        now: Timestamp,
    ) -> Result<(), FencingToken> {
        let mut seen = self.0.lock();
        let Generations { newer, older } = &mut *seen;
        let arrived = Seen { token, at: now };

        if let Some(greatest) = newer.get_mut(key) {
            if greatest.contradicts(token, earliest_grant) {
                return Err(greatest.token);
            }
            if token > greatest.token {
                *greatest = arrived;
            }
            return Ok(());
        }

        let before = older.get(key).copied();
        if let Some(greatest) =
            before.filter(|greatest| greatest.contradicts(token, earliest_grant))
        {
            return Err(greatest.token);
        }

        if newer.len() >= GENERATION_SIZE {
            // The table is kept, so that it does not grow again step by step.
            std::mem::swap(older, newer);
            newer.clear();
        }
        let greatest = before.filter(|before| before.token >= token).unwrap_or(arrived);
        newer.insert(key.clone(), greatest);
        Ok(())
    }
}

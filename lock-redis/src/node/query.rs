//! Decides whether the server may have lacked leases when it ran a query.
//!
//! During a quarantine, the server may not have its lost leases back yet, so a query could report a
//! held key as free. Each query therefore returns the stored state of the epoch too. A response
//! that depends on missing leases counts only if that [`EpochState`] was open.

use std::time::Duration;

use leasehold::{__internal::QueryResponse, Effect, ErrorKind, Result};
use redis::Value;

use super::link::Link;
use crate::{
    error::{RetryCause, unexpected_reply},
    reply::{number, text},
};

/// The epoch as a query has found it. Of several, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EpochState {
    Open,
    /// The epoch is closed, or has not been recorded yet. Its minimum quarantine and its wait for
    /// absent processes end within this time.
    NotOpen(Duration),
}

impl Link {
    /// The epoch as this process last saw it.
    pub(crate) fn known_epoch_state(&self) -> EpochState {
        if self.epoch().is_open() { EpochState::Open } else { EpochState::NotOpen(Duration::ZERO) }
    }

    /// Splits the reply of `query.lua` into that of its inner script, and the epoch's state.
    pub(crate) fn split_query<'v>(&self, value: &'v Value) -> Result<(&'v Value, EpochState)> {
        let split = match value.as_sequence() {
            Some([reply, _now]) => Some((reply, self.known_epoch_state())),
            Some([reply, now, stored, awaited @ ..]) => {
                let awaited_until = awaited.first().and_then(number).unwrap_or(0);
                text(stored)
                    .zip(number(now))
                    .map(|(stored, now)| (reply, self.parse_state(stored, now, awaited_until)))
            }
            _ => None,
        };
        split.ok_or_else(|| unexpected_reply(value))
    }

    /// What the caller gets for a response that the server gave in this state.
    pub(crate) async fn check_response<T: QueryResponse>(
        &self,
        response: T,
        state: EpochState,
    ) -> Result<T> {
        if response.is_conclusive() {
            return Ok(response);
        }
        response.given(self.quarantine(state).await?)
    }

    /// How much longer the quarantine lasts at most, or zero if a response from this state counts.
    /// An error with a [`RetryCause`] means that the query should be repeated.
    pub(crate) async fn quarantine(&self, state: EpochState) -> Result<Duration> {
        let EpochState::NotOpen(recorded) = state else { return Ok(Duration::ZERO) };
        let epoch = self.epoch();

        let checking = async {
            if epoch.is_open() {
                self.refresh_epoch().await?;
            }
            let Some(session) = self.session() else { return Ok(None) };
            session.remaining_quarantine().await
        };

        match checking.await {
            _ if epoch.has_ended() => Err(RetryCause::Unsent.error()),
            Ok(Some(remaining)) => Ok(remaining),
            Ok(None) => Err(RetryCause::Outdated.error()),
            // A user who may only read can neither begin an epoch nor open it, so it would fail for
            // as long as no other process is connected.
            Err(error) if error.kind() == ErrorKind::Denied => Ok(recorded),
            Err(error) => Err(error.with_effect(Effect::None)),
        }
    }

    /// Parses the stored state of the epoch. `store_epoch` in `scripts/heartbeat/epoch.lua` writes
    /// it as `<id> <start> <closed until>`, where 0 means open. An operator may set it to `open`.
    fn parse_state(&self, stored: &str, now: u64, awaited_until: u64) -> EpochState {
        let epoch = self.epoch();
        // A process that only sends queries leaves the epoch closed when its own quarantine is
        // over.
        let is_left_closed = |closed_until| {
            self.registration().is_some_and(|registration| registration.only_queries())
                && epoch.is_open()
                && closed_until <= now
                && awaited_until == 0
        };

        let mut fields = stored.split(' ');
        match (fields.next(), fields.nth(1).and_then(|closed| closed.parse::<u64>().ok())) {
            (Some("open"), None) => EpochState::Open,
            (Some(id), Some(closed))
                if id == epoch.id() && (closed == 0 || is_left_closed(closed)) =>
            {
                EpochState::Open
            }
            (_, closed_until) => EpochState::NotOpen(Duration::from_micros(
                closed_until.unwrap_or(0).max(awaited_until).saturating_sub(now),
            )),
        }
    }
}

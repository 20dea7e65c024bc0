//! Decides whether the server may have lacked leases when it ran a query.
//!
//! During a quarantine, the server may not have its lost leases back yet, so a query could report a
//! held key as free. Each query therefore returns the stored state of the epoch too. A response
//! that depends on missing leases counts only if that [`EpochState`] was open.
//!
//! [`Link::split_query`] parses that state, and [`Link::check_response`] judges the response. If
//! the epoch was not open, [`Link::ask_remaining_quarantine`] asks recovery how long the caller
//! must wait.

use std::time::Duration;

use leasehold::{__internal::QueryResponse, Effect, ErrorKind, Result};
use redis::Value;

use super::link::Link;
use crate::{
    connection::Epoch,
    error::{RetryCause, unexpected_reply},
    reply::{number, text},
};

/// The epoch as a query has found it. The order is from the most to the least reliable, so the
/// maximum describes a combination of several responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EpochState {
    Open,
    /// The epoch is closed, or has not been recorded yet. Its minimum quarantine and its wait for
    /// absent processes end within this time.
    NotOpen(Duration),
}

impl EpochState {
    /// Not open, without any known time that must still pass.
    const NO_KNOWN_END: Self = Self::NotOpen(Duration::ZERO);
}

impl Link {
    /// The epoch as this process last saw it.
    pub(crate) fn known_epoch_state(&self) -> EpochState {
        if self.epoch().is_open() { EpochState::Open } else { EpochState::NO_KNOWN_END }
    }

    /// Splits the reply of `query.lua` into that of its inner script, and the epoch's state.
    pub(crate) fn split_query<'v>(&self, value: &'v Value) -> Result<(&'v Value, EpochState)> {
        match value.as_sequence() {
            // The script could not read the stored state, or there is no quarantine.
            Some([reply, _now]) => Ok((reply, self.known_epoch_state())),
            // An optional fourth element is the end of the wait for absent processes, or 0.
            Some([reply, now, stored, optional @ ..]) => {
                let (Some(now), Some(stored)) = (number(now), text(stored)) else {
                    return Err(unexpected_reply(value));
                };
                let awaited_until = optional.first().and_then(number).filter(|&end| end != 0);
                Ok((reply, self.parse_state(stored, now, awaited_until)))
            }
            _ => Err(unexpected_reply(value)),
        }
    }

    /// Returns a response that the server gave in `state`, or an error if missing leases could make
    /// that response wrong.
    pub(crate) async fn check_response<T: QueryResponse>(
        &self,
        response: T,
        state: EpochState,
    ) -> Result<T> {
        // For example, a key that is held stays held when more leases are reclaimed.
        if response.is_conclusive() {
            return Ok(response);
        }
        let remaining_quarantine = self.ask_remaining_quarantine(state).await?;
        response.given(remaining_quarantine)
    }

    /// How much longer the quarantine lasts at most, given the `state` that a query has found. Zero
    /// if the query's response is reliable. After an error with a [`RetryCause`], the query should
    /// be repeated.
    pub(crate) async fn ask_remaining_quarantine(&self, state: EpochState) -> Result<Duration> {
        let EpochState::NotOpen(seen_by_query) = state else { return Ok(Duration::ZERO) };
        let epoch = self.epoch();

        let remaining = self.read_remaining_quarantine(&epoch).await;
        if epoch.has_ended() {
            // A query has no effect, so it can be repeated on a new connection like an unsent one.
            return Err(RetryCause::Unsent.error());
        }
        match remaining {
            Ok(Some(remaining)) => Ok(remaining),
            // The epoch has opened since the query ran.
            Ok(None) => Err(RetryCause::Outdated.error()),
            // A user who may only read can neither begin an epoch nor open it. Without this
            // fallback, its queries would fail for as long as no other process is connected.
            Err(error) if error.kind() == ErrorKind::Denied => Ok(seen_by_query),
            Err(error) => Err(error.with_effect(Effect::None)),
        }
    }

    /// Asks recovery for the remaining quarantine. `None` if there is none.
    async fn read_remaining_quarantine(&self, known_epoch: &Epoch) -> Result<Option<Duration>> {
        // The query has found a closed epoch, so this process may have missed a data loss.
        if known_epoch.is_open() {
            self.refresh_epoch().await?;
        }
        let Some(session) = self.session() else { return Ok(None) };
        session.remaining_quarantine().await
    }

    /// Interprets the stored state of the epoch. `now` and `awaited_until`, the end of the wait for
    /// absent processes, are in µs of the server's clock.
    fn parse_state(&self, stored: &str, now: u64, awaited_until: Option<u64>) -> EpochState {
        let epoch = self.epoch();
        let not_open_until =
            |end: u64| EpochState::NotOpen(Duration::from_micros(end.saturating_sub(now)));

        match StoredState::parse(stored) {
            StoredState::OpenedByOperator => EpochState::Open,
            StoredState::Open { id } if id == epoch.id() => EpochState::Open,
            StoredState::Closed { id, until } => {
                let is_current_epoch = id == epoch.id();
                let is_over = until <= now && awaited_until.is_none();
                // A process that only sends queries does not store that a quarantine is over. So
                // the stored state stays closed, and what this process has seen counts instead.
                if is_current_epoch && is_over && self.only_queries() && epoch.is_open() {
                    return EpochState::Open;
                }
                not_open_until(awaited_until.map_or(until, |end| end.max(until)))
            }
            // The server's current epoch has not been recorded yet.
            StoredState::Open { .. } | StoredState::Missing => {
                awaited_until.map_or(EpochState::NO_KNOWN_END, not_open_until)
            }
        }
    }

    fn only_queries(&self) -> bool {
        self.registration().is_some_and(|registration| registration.only_queries())
    }
}

/// The state of an epoch as the server stores it.
enum StoredState<'a> {
    Open { id: &'a str },
    Closed { id: &'a str, until: u64 },
    OpenedByOperator,
    Missing,
}

impl<'a> StoredState<'a> {
    /// `store_epoch` in `scripts/heartbeat/epoch.lua` writes `<id> <start> <closed until>`, where 0
    /// means open. An operator may replace that with `open`.
    fn parse(stored: &'a str) -> Self {
        let mut fields = stored.split(' ');
        let id = fields.next().unwrap_or_default();
        let _start = fields.next();
        match fields.next().map(str::parse) {
            Some(Ok(0)) => Self::Open { id },
            Some(Ok(until)) => Self::Closed { id, until },
            _ if id == "open" => Self::OpenedByOperator,
            _ => Self::Missing,
        }
    }
}

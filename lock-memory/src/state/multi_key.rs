//! Acquires several keys atomically.

use leasehold::{
    FencingToken, Timestamp,
    backend::{AcquireRequest, TryAcquire},
};

use super::{Refusal, State, acquire::IdStatus, grant::mint, lease::Claim};

/// Tries to acquire several keys atomically, without waiting.
///
/// Either no key changes, or all are granted with one token that is greater than the last token of
/// each. The request is never queued, and no waiter is granted.
///
/// A retry returns the same token if its id still holds that lease on every key. If it holds only
/// some of the keys, part of the grant was lost, and the result is [`IdReused`](Refusal::IdReused).
///
/// # Errors
/// Returns the [`Refusal`] of the first key that rejects the request.
pub fn try_acquire_all(
    now: Timestamp,
    request: &AcquireRequest,
    states: &mut [&mut State],
) -> Result<TryAcquire, Refusal> {
    let mut live = Vec::new();
    let mut contention = None;
    for state in states.iter() {
        let free = match state.look_up_id(now, request)? {
            IdStatus::Live(grant) => {
                live.push(grant.token);
                continue;
            }
            IdStatus::New => state.is_free_for(now, request),
            IdStatus::Queued | IdStatus::Released => false,
        };
        if !free && contention.is_none() {
            contention = Some(state.held(now, request));
        }
    }

    if !live.is_empty() {
        return handle_retry(now, request, states, &live);
    }
    if let Some(held) = contention {
        return Ok(TryAcquire::Held(held));
    }

    let tokens = states.iter().map(|state| mint(now, state.last_token));
    let Some(token) = tokens.max() else {
        return Err(Refusal::IdReused);
    };

    let mut first = None;
    for state in states {
        let grant = state.grant_with(now, Claim::of(request), token);
        first.get_or_insert(grant);
    }
    first.map(TryAcquire::Granted).ok_or(Refusal::IdReused)
}

/// Handles a retried request. It is granted again if it still has its leases on all keys, and
/// refused otherwise.
fn handle_retry(
    now: Timestamp,
    request: &AcquireRequest,
    states: &mut [&mut State],
    live: &[FencingToken],
) -> Result<TryAcquire, Refusal> {
    let whole = live.len() == states.len() && live.array_windows().all(|[one, next]| one == next);
    if !whole {
        return Err(Refusal::IdReused);
    }

    let mut first = None;
    for state in states {
        let grant = state.refresh(now, request);
        first = first.or(grant);
    }
    first.map(TryAcquire::Granted).ok_or(Refusal::IdReused)
}

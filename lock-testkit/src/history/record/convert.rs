//! Converts requests and answers of a backend to those of a history.

use std::sync::Arc;

use leasehold::{
    ContentionReason, Downgrade, Error, Extension, KeyState, LockKey, Mode, Release, Result,
    backend::{Acquire, AcquireRequest, Grant, Resume, TryAcquire},
};
use smallvec::SmallVec;

use crate::{
    call::Response,
    history::{self, Effect, LeaseRequest, LeaseView, Outcome},
};

pub(super) fn key(key: &LockKey) -> Arc<str> {
    Arc::from(key.as_str())
}

pub(super) fn nanos(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

pub(super) fn request(lease: Arc<str>, asked: &AcquireRequest) -> LeaseRequest {
    LeaseRequest {
        lease,
        keys: asked.keys().iter().map(key).collect(),
        mode: mode(asked.mode()),
        permits: asked.permits(),
        ttl_ns: nanos(asked.ttl().get()),
        min_hold_ns: asked.min_hold().map_or(0, nanos),
    }
}

fn mode(mode: Mode) -> history::Mode {
    match mode {
        Mode::Exclusive => history::Mode::Exclusive,
        Mode::Shared { limit } => history::Mode::Shared { limit: limit.get() },
    }
}

fn granted(grant: &Grant) -> Outcome {
    Outcome::Granted { token: grant.token.get(), ttl_ns: nanos(grant.ttl.get()) }
}

fn reason(reason: ContentionReason) -> history::ContentionReason {
    match reason {
        ContentionReason::Queue => history::ContentionReason::Queue,
        ContentionReason::Quarantine => history::ContentionReason::Quarantine,
        // A lease, or a reason that is newer than this code: something is in the way.
        _ => history::ContentionReason::Lease,
    }
}

fn failed(error: &Error) -> Outcome {
    let effect = match error.effect() {
        leasehold::Effect::None => Effect::None,
        leasehold::Effect::Unknown => Effect::Unknown,
    };
    Outcome::Error { effect, kind: Some(Arc::from(error.kind().name())) }
}

fn seen(state: &KeyState) -> Outcome {
    let view = |lease: &leasehold::LeaseInfo| LeaseView {
        token: lease.token.get(),
        mode: Some(mode(lease.mode)),
        remaining_ns: Some(nanos(lease.remaining)),
    };
    let leases = state.leases.iter().map(view).collect();
    Outcome::State { leases, waiters: Some(state.waiters.len()) }
}

/// The outcomes that record an answer in a history: one for each lease of a batch, none for a
/// summary or a listing, else one.
pub(super) fn outcomes(answer: &Result<Response>) -> SmallVec<Outcome, 1> {
    SmallVec::inline([match answer {
        Err(error) => failed(error),
        Ok(Response::TryAcquire(TryAcquire::Granted(grant)))
        | Ok(Response::Resume(Resume::Granted(grant)))
        | Ok(Response::Acquire(Acquire::Granted(grant))) => granted(grant),
        Ok(Response::Resume(Resume::Lost)) => {
            Outcome::Held { reason: history::ContentionReason::Lease }
        }
        Ok(Response::TryAcquire(TryAcquire::Held(held))) => {
            Outcome::Held { reason: reason(held.reason) }
        }
        Ok(Response::Acquire(Acquire::TimedOut(held))) => match held.reason {
            ContentionReason::Quarantine => Outcome::Quarantined,
            _ => Outcome::TimedOut,
        },
        Ok(Response::Extend(Extension::Extended)) => Outcome::Extended,
        Ok(Response::Extend(Extension::Lost) | Response::Downgrade(Downgrade::Lost)) => {
            Outcome::Lost
        }
        Ok(Response::ExtendMany(each)) => {
            let one = |extension: &Result<_>| outcomes(&extension.clone().map(Response::Extend));
            return each.iter().flat_map(one).collect();
        }
        Ok(Response::Downgrade(Downgrade::Downgraded)) => Outcome::Downgraded,
        Ok(Response::Release(Release::Released)) => Outcome::Released,
        Ok(Response::Release(Release::NotHeld)) => Outcome::NotHeld,
        Ok(Response::Inspect(state)) => seen(state),
        Ok(Response::Revoke(revoked)) => Outcome::Revoked { leases: revoked.leases },
        // A history has no operation for these.
        Ok(Response::Raise(_) | Response::Summary(_) | Response::List(_)) => {
            return SmallVec::new();
        }
    }])
}

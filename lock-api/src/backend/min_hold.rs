//! What follows for a client from a minimum hold that outlasts its lease.

use std::time::Duration;

use super::{AcquireRequest, Grant};
use crate::{DriftAllowance, Effect, Error, ErrorKind, Result, Runtime, Timestamp};

pub(crate) const GRANT_EXPIRED: &str = "the grant took longer to arrive than it was valid for";

/// How long a lease of this request blocks its keys if nobody renews or releases it.
#[must_use]
pub fn blocks_for(request: &AcquireRequest) -> Duration {
    request.ttl().get().max(request.min_hold().unwrap_or_default())
}

/// Whether the minimum hold still blocks the keys when an unrenewed lease has expired.
#[must_use]
pub fn hold_outlasts_ttl(request: &AcquireRequest) -> bool {
    blocks_for(request) > request.ttl().get()
}

/// Checks a grant before a backend returns it to a `Locker`, which asks again for an expired one
/// until `deadline`. That of a single attempt is the clock's origin.
///
/// # Errors
///
/// Fails with an unknown effect if only the minimum hold is left of the grant. The backend must
/// then treat the response as lost, so that the release of its id ends that hold.
pub fn reject_expired(
    request: &AcquireRequest,
    grant: &Grant,
    deadline: Timestamp,
    runtime: &Runtime,
) -> Result<()> {
    let too_late = || deadline.max(DriftAllowance::default().valid_until(grant.since, grant.ttl));
    if hold_outlasts_ttl(request) && request.has_single_use_id() && runtime.now() >= too_late() {
        return Err(expired_error(request));
    }
    Ok(())
}

pub(crate) fn expired_error(request: &AcquireRequest) -> Error {
    let error = Error::new(ErrorKind::Unavailable, Effect::Unknown, GRANT_EXPIRED);
    error.with_operation("acquire").with_key(request.key())
}

//! Converts the permits of a resizable semaphore to those that the backend stores.

use crate::{Error, Limit, Mode, Result};

/// The limit that a resizable semaphore has at the backend. Each of its permits takes an equal
/// share there. Every limit up to 22 divides this number without a remainder.
pub(crate) const BACKEND_LIMIT: u32 = 3_491_888_400;

/// The greatest limit of a resizable semaphore. Shares are rounded down, and up to this limit the
/// remainder is smaller than one share, so it has no room for another holder.
const MAX_LIMIT: u32 = 50_000;

/// The mode and permits of a request, as the backend gets them.
pub(crate) struct BackendPermits {
    pub(crate) mode: Mode,
    pub(crate) permits: u32,
    /// How many of them one of the caller's permits takes.
    pub(crate) per_permit: u32,
}

impl BackendPermits {
    /// Converts the caller's numbers, which stay as they are except for a resizable semaphore.
    pub(crate) fn new(mode: Mode, permits: u32, is_resizable: bool) -> Result<Self> {
        let limit = match mode {
            Mode::Shared { limit } if is_resizable => limit.get(),
            _ => None,
        };
        let Some(limit) = limit else { return Ok(Self { mode, permits, per_permit: 1 }) };

        let per_permit = per_permit(limit)?;
        if permits > limit {
            let bound = format!("at most the limit of {limit}");
            return Err(Error::invalid("permits", permits, bound));
        }

        // Shares are rounded down. A request for all permits also takes the remainder.
        let permits = if permits == limit { BACKEND_LIMIT } else { permits * per_permit };
        let mode = Mode::Shared { limit: Limit::new(BACKEND_LIMIT)? };
        Ok(Self { mode, permits, per_permit })
    }
}

/// Returns how many backend permits one permit takes under this nonzero `limit`.
pub(crate) fn per_permit(limit: u32) -> Result<u32> {
    if limit > MAX_LIMIT {
        let bound = format!("at most {MAX_LIMIT} to be resizable");
        return Err(Error::invalid("limit", limit, bound));
    }
    Ok(BACKEND_LIMIT / limit)
}

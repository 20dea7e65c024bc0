//! The fencing token comparison, independent of any store.

use std::fmt;

use super::StaleFence;
use crate::{Error, FencingToken, LeaseId, Result};

/// The fencing token and lease ID that a holder presents to a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fence {
    /// The lease's token.
    pub token: FencingToken,
    /// The lease's ID. The two sides of a split brain can issue equal tokens, in which case the
    /// resource accepts only the lease that it sees first.
    pub owner: LeaseId,
    /// Whether others may hold the key concurrently, as with read locks and semaphore permits.
    pub shared: bool,
}

impl Fence {
    /// Checks that this fence is exclusive, and may therefore be used for a write.
    ///
    /// If two shared holders each did a read-modify-write, one update could be lost, and their
    /// tokens could not prevent it.
    ///
    /// ```
    /// # use leasehold::{FencingToken, LeaseId, fenced::Fence};
    /// # let (token, owner) = (FencingToken::new(7).unwrap(), LeaseId::from_bytes([1; 16]));
    /// let writer = Fence { token, owner, shared: false };
    /// assert_eq!(writer.for_writing()?, writer);
    /// assert!(Fence { shared: true, ..writer }.for_writing().is_err());
    /// # Ok::<(), leasehold::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if the fence is [`shared`](Self::shared).
    pub fn for_writing(self) -> Result<Self> {
        if self.shared {
            let bound = "from an exclusive lease to write: a read lock or a permit does not exclude other holders";
            return Err(Error::invalid("fence", self.token, bound));
        }
        Ok(self)
    }
}

/// The result of [`FenceGate::admit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Admission {
    /// The access is allowed, because the resource has not seen a newer fence.
    Admitted,
    /// The access is rejected, because the resource has seen a newer fence.
    Refused(StaleFence),
}

/// Tracks the newest fence and rejects stale ones, so that you can fence your own resource.
///
/// A greater token is admitted, and an equal token only if it has the same owner. A shared fence is
/// made stale only by a newer exclusive fence, not by another shared one. A resource must therefore
/// also check writes with [`Fence::for_writing`].
///
/// ```
/// use leasehold::{FencingToken, LeaseId, fenced::{Admission, Fence, FenceGate}};
///
/// let fence = |token, owner| Fence {
///     token: FencingToken::new(token).unwrap(),
///     owner: LeaseId::from_bytes([owner; 16]),
///     shared: false,
/// };
/// let mut gate = FenceGate::default();
/// assert_eq!(gate.admit(fence(7, 1)), Admission::Admitted);
/// assert_eq!(gate.admit(fence(7, 1)), Admission::Admitted);
/// assert!(matches!(gate.admit(fence(7, 2)), Admission::Refused(_)));
/// assert!(matches!(gate.admit(fence(6, 1)), Admission::Refused(_)));
/// assert_eq!(gate.admit(fence(8, 2)), Admission::Admitted);
///
/// let reader = |token| Fence { shared: true, ..fence(token, 3) };
/// assert_eq!(gate.admit(reader(10)), Admission::Admitted);
/// assert_eq!(gate.admit(reader(9)), Admission::Admitted);
/// assert!(matches!(gate.admit(fence(8, 2)), Admission::Refused(_)));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct FenceGate {
    newest: Option<Fence>,
    newest_exclusive: Option<Fence>,
}

impl FenceGate {
    /// Admits and records `fence`, or rejects it if it is stale.
    pub fn admit(&mut self, fence: Fence) -> Admission {
        let bound = if fence.shared { self.newest_exclusive } else { self.newest };
        if let Some(newer) = bound.filter(|seen| !is_current(fence, *seen)) {
            return Admission::Refused(StaleFence { shown: fence.token, newest: newer.token });
        }

        if self.newest.is_none_or(|newest| newest.token < fence.token) {
            self.newest = Some(fence);
        }
        if !fence.shared {
            self.newest_exclusive = Some(fence);
        }
        Admission::Admitted
    }

    /// Returns the newest fence seen so far.
    #[must_use]
    pub const fn newest(&self) -> Option<Fence> {
        self.newest
    }
}

/// Shows only the newest token, since a store is often printed with a gate for each of its keys.
impl fmt::Debug for FenceGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut gate = f.debug_tuple("FenceGate");
        if let Some(fence) = self.newest {
            gate.field(&fence.token.get());
        }
        gate.finish()
    }
}

/// Whether `fence` is newer than `seen`, or belongs to the same lease.
fn is_current(fence: Fence, seen: Fence) -> bool {
    fence.token > seen.token || (fence.token, fence.owner) == (seen.token, seen.owner)
}

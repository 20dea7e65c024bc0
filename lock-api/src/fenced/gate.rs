//! The rule of fencing, without a store.

use super::StaleFence;
use crate::{Error, FencingToken, LeaseId, Result};

/// What a holder shows to a resource: its token, and whose it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fence {
    /// The lease's token.
    pub token: FencingToken,
    /// The lease's id. Two sides of a split brain can grant equal tokens: then the resource accepts
    /// only the lease that it sees first.
    pub owner: LeaseId,
    /// Whether others may hold the key at the same time: readers, and those who have a permit.
    pub shared: bool,
}

impl Fence {
    /// The same fence, to write with: refused if others may hold the key at the same time. Two
    /// readers who both read a value, change it and write it back would lose one of the changes,
    /// and no token tells them apart.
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
    /// [`Invalid`](crate::ErrorKind::Invalid) if it is [`shared`](Self::shared).
    pub fn for_writing(self) -> Result<Self> {
        if self.shared {
            let bound = "that of an exclusive lease to write: others may hold the key beside a read lock or a permit";
            return Err(Error::invalid("fence", self.token, bound));
        }
        Ok(self)
    }
}

/// Whether a fence may pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Admission {
    /// The fence may pass: the resource has seen no newer one.
    Admitted,
    /// The fence may not pass: the resource has seen a newer one.
    Refused(StaleFence),
}

/// Remembers the newest fence and refuses older ones: a greater token passes, an equal one only
/// from the same owner. A shared fence is refused only after a newer exclusive one, not after a
/// newer shared one. So a resource must take writes only from [`Fence::for_writing`].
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct FenceGate {
    newest: Option<Fence>,
    newest_exclusive: Option<Fence>,
}

impl FenceGate {
    /// Lets `fence` pass and remembers it, or refuses it.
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

    /// The newest fence seen.
    #[must_use]
    pub const fn newest(&self) -> Option<Fence> {
        self.newest
    }
}

/// Whether `fence` is newer than `seen`, or belongs to the same lease.
fn is_current(fence: Fence, seen: Fence) -> bool {
    fence.token > seen.token || (fence.token, fence.owner) == (seen.token, seen.owner)
}

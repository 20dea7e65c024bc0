//! Records that a holder gives back part of a lease, so that no reclaim restores that part.

use leasehold::{LeaseId, Limit, Mode, Timestamp};

use super::{lease::Share, table::Leases};

#[derive(Clone, Copy)]
pub(crate) enum Narrowing {
    /// From an exclusive lease to a shared one.
    Downgrade,
    /// To this many permits.
    ReduceTo(u32),
}

/// What a lease had before [`Leases::narrow`].
#[derive(Clone, Copy)]
pub(crate) struct UndoNarrowing {
    id: LeaseId,
    narrowed_to: Option<Share>,
}

impl Leases {
    /// What a lease keeps after this narrowing. `None` if the server will change nothing.
    pub(crate) fn share_after(&self, id: LeaseId, narrowing: Narrowing) -> Option<Share> {
        match (self.held(id)?.mode_and_permits(), narrowing) {
            ((Mode::Exclusive, _), Narrowing::Downgrade) => {
                Some(Share { mode: Mode::Shared { limit: Limit::UNLIMITED }, permits: 1 })
            }
            ((mode @ Mode::Shared { .. }, held), Narrowing::ReduceTo(kept)) if kept <= held => {
                Some(Share { mode, permits: kept })
            }
            _ => None,
        }
    }

    /// Limits a lease to this share. `None` if it is not held.
    pub(crate) fn narrow(
        &mut self,
        id: LeaseId,
        share: Share,
        now: Timestamp,
    ) -> Option<UndoNarrowing> {
        let lease = self.held_mut(id)?;
        lease.revise(now);
        Some(UndoNarrowing { id, narrowed_to: lease.narrowed_to.replace(share) })
    }

    pub(crate) fn undo_narrowing(&mut self, undo: UndoNarrowing, now: Timestamp) {
        if let Some(lease) = self.held_mut(undo.id) {
            lease.revise(now);
            lease.narrowed_to = undo.narrowed_to;
        }
    }
}

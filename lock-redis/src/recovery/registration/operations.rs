//! The methods of [`Registration`] that run for each operation, and need no connection.
//!
//! `node/gate.rs` calls [`Registration::admits`] before an operation is sent, and
//! [`Registration::record`] with its response. Each locks the state of the process, and forwards to
//! `decisions/admission.rs`. New leases go to `decisions/grants.rs`.

use std::sync::Arc;

use leasehold::{Result, backend::Grant};

use super::Registration;
use crate::{
    args::AcquireArgs,
    connection::Epoch,
    recovery::decisions::{
        admission::{self, Intent, Next, Outcome},
        grants,
    },
};

impl Registration {
    /// Whether an operation may be sent at once on a connection in this epoch.
    pub(crate) fn admits(&self, epoch: &Epoch, intent: Intent) -> Result<bool> {
        let next = self.with(|server, _| admission::admit(server, epoch.number(), intent))?;
        Ok(next == Next::Proceed)
    }

    /// Records a response from this epoch. Returns whether the caller may rely on it at once.
    pub(crate) fn record(&self, epoch: &Epoch, outcome: &Outcome) -> bool {
        let next = self.process.with(|state| {
            // Only a quorum raises the token of a lease.
            state.has_voted |= matches!(outcome, Outcome::Raised(..));
            let (slot, leases) = state.server_and_leases(self.number);
            admission::record(&mut slot.server, leases, epoch.number(), outcome, self.now())
        });
        next == Next::Proceed
    }

    /// Adds a lease that was granted in this epoch to the table. See [`grants::record_grant`].
    pub(crate) fn granted(
        &self,
        epoch: &Epoch,
        args: &Arc<AcquireArgs>,
        grant: &Grant,
        by_fast_path: bool,
    ) -> Result<()> {
        let epoch = epoch.number();
        self.with(|server, leases| {
            grants::record_grant(server, leases, epoch, args, grant, by_fast_path, self.now())
        })
    }

    /// Records a grant from a pub/sub message. Returns whether the waiter may use it at once.
    pub(crate) fn try_record_pushed(
        &self,
        epoch_id: &str,
        args: &Arc<AcquireArgs>,
        grant: &Grant,
    ) -> bool {
        self.with(|server, leases| {
            grants::try_record_pushed(server, leases, epoch_id, args, grant, self.now())
        })
    }
}

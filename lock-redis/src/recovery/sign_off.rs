//! The *sign-off*, by which a process that holds nothing leaves the registries before it exits.
//!
//! A heartbeat registers this process for the longest TTL that it has used. So a sign-off forgets
//! that TTL, and the next heartbeat on each server removes the entry.

use std::time::Duration;

use super::{process::Process, process_state::ProcessState};

impl Process {
    /// Lets the next heartbeats remove this process from the registries. Returns false if it still
    /// holds a lease, or has used no lock since its last successful sign-off.
    pub(crate) fn begin_sign_off(&self) -> bool {
        let now = self.runtime.now();
        self.with(|ProcessState { leases, is_signing_off, .. }| {
            let holds_nothing = leases.all_held().all(|lease| lease.until <= now);
            if !holds_nothing {
                return false;
            }

            let has_used_lock = leases.demand.has_used_lock();
            leases.demand.forget_longest_ttl();
            // An earlier sign-off that some server has not confirmed is repeated.
            *is_signing_off |= has_used_lock;
            *is_signing_off
        })
    }

    /// Records that every server has confirmed the sign-off.
    pub(crate) fn finish_sign_off(&self) {
        self.with(|state| state.is_signing_off = false);
    }

    /// The longest TTL that this process has used since it last signed off.
    pub(crate) fn longest_ttl(&self) -> Duration {
        self.with(|state| state.leases.demand.longest_ttl())
    }

    /// Restores the [`longest_ttl`](Self::longest_ttl) that a sign-off has reset, so that the next
    /// heartbeats can register this process again. The sign-off stays unconfirmed, and is repeated.
    pub(crate) fn undo_sign_off(&self, longest_ttl: Duration) {
        self.with(|state| state.leases.demand.note_ttl(longest_ttl));
    }
}

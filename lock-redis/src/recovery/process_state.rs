//! [`ProcessState`]: the data behind the mutex of `Process`, which is the table of this process's
//! leases and what it knows of each server.

use std::sync::Arc;

use super::{
    leases::Leases,
    server::{RegistrationSettings, Server},
};
use crate::connection::Epoch;

#[derive(Default)]
pub(super) struct ProcessState {
    pub(super) leases: Leases,
    pub(super) servers: Servers,
    /// Set by a timer that waits for the next change of a lease. Otherwise a change wakes nobody.
    pub(super) signals_next_change: bool,
    /// Whether a locker listens for lost leases.
    pub(super) has_locker: bool,
    /// Whether this backend has voted in a quorum. A quorum does not pass such losses on.
    pub(super) has_voted: bool,
    /// Whether this process has begun to leave the registries, and some server has not confirmed.
    pub(super) is_signing_off: bool,
}

impl ProcessState {
    /// The server of the registration with this number, and the leases on all servers. A server
    /// stays at least as long as its registration exists.
    pub(super) fn server_and_leases(
        &mut self,
        registration_number: u64,
    ) -> (&mut ServerSlot, &mut Leases) {
        let slots = &mut self.servers.slots;
        let index = slots.partition_point(|slot| slot.registration_number < registration_number);
        (&mut slots[index], &mut self.leases)
    }

    /// Whether holders are notified when their leases are given up as unconfirmed.
    pub(super) const fn notifies_holders(&self) -> bool {
        self.has_locker && !self.has_voted
    }
}

/// The servers at which this process has registered. One outlives its `Registration` for a while,
/// because it still knows which of its grants were confirmed.
#[derive(Default)]
pub(super) struct Servers {
    /// Sorted by registration number.
    slots: Vec<ServerSlot>,
}

pub(super) struct ServerSlot {
    registration_number: u64,
    pub(super) server: Server,
    /// The server's epoch as the connections see it, without the mutex.
    pub(super) shared_epoch: Arc<Epoch>,
}

impl Servers {
    /// Adds a server in place of the earlier ones of its shard that are no longer used. Returns the
    /// number of its registration.
    pub(super) fn add(&mut self, settings: &Arc<RegistrationSettings>) -> u64 {
        let registration_number = self.slots.last().map_or(0, |last| last.registration_number + 1);
        self.slots.retain(|slot| slot.is_used() || slot.server.settings.shard != settings.shard);

        let server = Server::new(Arc::clone(settings));
        let shared_epoch = Arc::new(Epoch::new(server.epoch.number, &server.epoch.id));
        self.slots.push(ServerSlot { registration_number, server, shared_epoch });
        registration_number
    }

    pub(super) fn forget_unused(&mut self) {
        self.slots.retain(ServerSlot::is_used);
    }

    /// The server that was last added for this shard.
    pub(super) fn latest(&self, shard: usize) -> Option<&Server> {
        let slot = self.slots.iter().rfind(|slot| slot.server.settings.shard == shard)?;
        Some(&slot.server)
    }
}

impl ServerSlot {
    /// Whether the server's `Registration` still exists. Only that shares the `Arc` of the
    /// settings, so the count shows it, and dropping a registration needs no mutex.
    fn is_used(&self) -> bool {
        Arc::strong_count(&self.server.settings) > 1
    }
}

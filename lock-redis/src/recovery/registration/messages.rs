//! [`Registration`]'s methods for a server's pub/sub messages, mostly for `queue/listener.rs`.
//!
//! The server announces each new epoch, and publishes the changes of its registry. So this process
//! need not wait for its next heartbeat to learn of either.

use std::sync::Arc;

use tokio::sync::Notify;

use super::Registration;
use crate::recovery::{
    manifest::{EntryChange, PiecesToRead},
    server::RegistrationSettings,
};

impl Registration {
    /// Called when the server has announced a new epoch. Its id may be the same, as after a flush.
    pub(crate) fn note_new_epoch(&self) {
        self.with(|server, _| server.last_announcement = self.now());
        self.heartbeat_signal.notify_one();
    }

    /// The channels for registry entries to which this process subscribes.
    pub(crate) fn entry_channels(&self) -> Vec<String> {
        let RegistrationSettings { entry_channel_prefix, last_entry_channel, .. } = &*self.settings;
        (0..=*last_entry_channel).map(|number| format!("{entry_channel_prefix}{number}")).collect()
    }

    /// Called when this process has subscribed to those channels. It has missed earlier changes,
    /// so the next heartbeat reads the registry again.
    pub(crate) fn note_subscribed(&self) {
        let is_open = self.with(|server, _| {
            server.copies.expire();
            server.epoch.is_open()
        });
        // In a closed epoch, the next heartbeat comes soon anyway.
        if is_open {
            self.heartbeat_signal.notify_one();
        }
    }

    /// Called when this or another server has published a change of its registry.
    pub(crate) fn note_entry(&self, change: EntryChange) {
        let to_read = self.with(|server, _| {
            let is_from_this_server = change.epoch_start == server.last_heartbeat.epoch_start;
            let is_own_entry = change.name == self.settings.name;
            if !is_from_this_server || is_own_entry {
                return PiecesToRead::None;
            }
            server.copies.apply(change, self.now())
        });
        if to_read == PiecesToRead::Urgent {
            self.missing_pieces_signal.notify_one();
        }
    }

    /// Returns the signal that a published change has left a copy of a manifest without some of its
    /// *pieces*, the texts that list its leases.
    pub(crate) fn missing_pieces_signal(&self) -> Arc<Notify> {
        Arc::clone(&self.missing_pieces_signal)
    }
}

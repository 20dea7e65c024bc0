//! Passes the notifications that arrive on the main connection to the inbox, and tells the inbox
//! whether to expect any.

use std::future::pending;

use super::Connection;
use crate::connect::{Link, Listening};

impl Connection<'_> {
    /// Whether the link listens for notifications. `Never` while there is no link.
    pub(crate) fn listening(&self) -> Listening {
        self.link.as_ref().map_or(Listening::Never, |link| link.channel.listening)
    }

    /// Tells the waiters whether notifications arrive. With a `listen_url`, the listener does that.
    pub(super) fn report_listening(&self) {
        if self.shared.settings.listen_dialer.is_some() {
            return;
        }
        match self.listening() {
            Listening::On => self.shared.inbox.record_receiving(),
            Listening::Off | Listening::Never => self.shared.inbox.record_not_receiving(),
        }
    }

    /// Delivers notifications between calls. This ends only if the other end closes the link.
    pub(crate) async fn watch(&mut self) {
        let Some(link) = &mut self.link else { return pending().await };
        while let Some(message) = link.notification().await {
            self.shared.inbox.deliver_notification(&message);
        }

        self.link = None;
        self.report_listening();
    }

    /// Delivers the notifications that have arrived during a round trip.
    pub(super) fn deliver_buffered_notifications(&self, link: &mut Link) {
        let received = link.socket.take_notifications();
        for message in &received.messages {
            self.shared.inbox.deliver_notification(message);
        }
        if received.has_overflowed {
            self.shared.inbox.report_dropped_notifications();
        }
    }
}

//! [`Connection`], which makes, keeps and replaces the main connection to the server.
//!
//! A [`Link`] is one socket, and the `Connection` outlives its links. For each round trip, the
//! pipeline's worker [takes](Connection::take) the link, which connects if there is none
//! ([`attempts`]). The worker hands it to `call` or `sweep` ([`round_trip`]), which put it back
//! after a response or a harmless error, and otherwise drop it.
//!
//! Between round trips, the link receives [`notifications`], and may be closed if it is [`idle`].

mod attempts;
mod denied;
mod idle;
mod notifications;
mod round_trip;

use std::{sync::Arc, time::Duration};

use leasehold::{Result, Timestamp, observe};
use leasehold_net::FailureDetector;

pub(crate) use self::attempts::Attempts;
use self::idle::IdleState;
use super::{
    InstallPolicy, Link, ValidatedConfig, backoff::ReconnectBackoff, readiness::Readiness,
};
use crate::inbox::Inbox;

/// What the callers share with the task that has the connection.
pub(crate) struct Shared {
    pub(crate) settings: ValidatedConfig,
    pub(crate) inbox: Inbox,
    pub(crate) readiness: Readiness,
}

pub(crate) struct Connection<'a> {
    shared: &'a Shared,
    /// `None` while disconnected, or while the worker has taken the link.
    link: Option<Link>,
    /// Decides whether the current link is dead. Each link gets a new detector.
    detector: Arc<FailureDetector>,
    backoff: ReconnectBackoff<'a>,
    /// How long the last successful attempt to connect took. `None` before the first.
    last_connect_time: Option<Duration>,
    idle: IdleState,
}

impl<'a> Connection<'a> {
    pub(crate) fn new(shared: &'a Shared) -> Self {
        Self {
            shared,
            link: None,
            detector: Arc::new(FailureDetector::new(shared.settings.response_timeout)),
            backoff: ReconnectBackoff::for_main(&shared.settings.dialer),
            last_connect_time: None,
            idle: IdleState::Active,
        }
    }

    /// Takes the link, or connects if there is none.
    pub(crate) async fn take(&mut self, attempts: Attempts) -> Result<Link> {
        if let Some(link) = self.link.take() {
            return Ok(link);
        }
        self.backoff.wait().await;

        let settings = &self.shared.settings;
        let began = settings.dialer.runtime.now();
        self.give_callers_time_if_idle(began);
        let result = attempts::connect(settings, self.install_policy(), attempts).await;
        self.report_result(&result);

        let mut link = result?;
        self.adopt(&mut link, began);
        Ok(link)
    }

    /// Keeps the link for the next round trip.
    pub(crate) fn put_back(&mut self, mut link: Link) {
        self.deliver_buffered_notifications(&mut link);
        self.link = Some(link);
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.link.is_some()
    }

    const fn has_ever_connected(&self) -> bool {
        self.last_connect_time.is_some()
    }

    /// Only the first link installs the schema. If the schema is gone later, so are its leases, and
    /// installing it again would hide that.
    const fn install_policy(&self) -> InstallPolicy {
        if self.has_ever_connected() { InstallPolicy::Never } else { self.shared.settings.install }
    }

    /// Reports the result of connecting to the backoff, and to the callers that wait for it.
    fn report_result(&mut self, result: &Result<Link>) {
        let Shared { settings, readiness, .. } = self.shared;
        self.backoff.record_attempt(result);

        let now = settings.dialer.runtime.now();
        match result {
            Ok(_) => readiness.record_success(now),
            Err(_) => readiness.record_failure(now),
        }
    }

    /// Starts to use a new link, for which connecting `began` at this time.
    fn adopt(&mut self, link: &mut Link, began: Timestamp) {
        let Shared { settings, inbox, .. } = self.shared;
        let is_reconnect = self.has_ever_connected();
        link.predecessor = self.idle.finish_reconnect();

        self.detector = Arc::new(FailureDetector::new(settings.response_timeout));
        self.detector.note_established();
        // Locks depend on this link, so a long wait for a response counts as a failure.
        self.detector.count_stalls();
        self.last_connect_time = Some(settings.dialer.runtime.now().since(began));

        if is_reconnect {
            // A revocation may have been sent while there was no link.
            inbox.lockers.notify_may_have_missed();
        } else if let Some(found) = &link.outdated_schema {
            let server = &settings.dialer.display_name;
            observe::warn!(server, "{} -> {}", found.reason, found.remedy);
        }
    }
}

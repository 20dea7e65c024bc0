//! [`Connection`], which makes, keeps and replaces the main connection to the server.
//!
//! A [`Link`] is one socket, and the `Connection` outlives its links. For each round trip, the
//! pipeline's worker [takes](Connection::take) the link, which connects if there is none
//! ([`attempts`]). The worker hands it to `call` or `sweep` ([`round_trip`]), which put it back
//! after a response or a harmless error, and otherwise drop it. The notifications that arrive on
//! the link go to the [`Inbox`].
//!
//! While the process is idle, the link is either closed or kept. A kept link is *stale* if it fails
//! at its next use, usually because a proxy has dropped it. [`idle`] tracks that.

mod attempts;
mod denied;
mod idle;
mod round_trip;

use std::{future::pending, sync::Arc, time::Duration};

use leasehold::{
    Result, Timestamp,
    observe::{self, backend::Link as Purpose},
};
use leasehold_net::{FailureDetector, Timeout};

use self::idle::{IdleState, Reconnect};
use super::{
    InstallPolicy, Link, ValidatedConfig, backoff::ReconnectBackoff, channel::Listening,
    predecessor::Predecessor, readiness::Readiness,
};
use crate::inbox::Inbox;

/// The maximum number of concurrent connection attempts while the server does not respond. Only a
/// process that holds leases makes more than one.
const MAX_ATTEMPTS: u32 = 5;

/// After an idle period, callers wait as long as the last connection took, plus this margin.
const RECONNECT_MARGIN: Duration = Duration::from_secs(1);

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
            backoff: ReconnectBackoff::new(&shared.settings.dialer, Purpose::Commands),
            last_connect_time: None,
            idle: IdleState::Active,
        }
    }

    /// Takes the link, or connects if there is none.
    pub(crate) async fn take(&mut self, may_hold_leases: bool) -> Result<Link> {
        if let Some(link) = self.link.take() {
            return Ok(link);
        }

        self.backoff.wait().await;
        let Shared { settings, readiness, .. } = self.shared;
        let runtime = &settings.dialer.runtime;
        let began = runtime.now();
        if let Reconnect::FirstAfterIdle { time_lost } = self.idle.begin_reconnect() {
            let allowance_end = began + self.allowance();
            readiness.allow_reconnect_until(allowance_end.before(time_lost));
        }

        let max_attempts = if may_hold_leases { MAX_ATTEMPTS } else { 1 };
        let attempt = attempts::connect(settings, self.install_policy(), max_attempts).await;
        self.backoff.record_attempt(&attempt);
        match &attempt {
            Ok(_) => readiness.record_success(runtime.now()),
            Err(_) => readiness.record_failure(runtime.now()),
        }

        let mut link = attempt?;
        link.predecessor = self.idle.finish_reconnect();
        self.record_new_link(&link, began);
        Ok(link)
    }

    const fn has_ever_connected(&self) -> bool {
        self.last_connect_time.is_some()
    }

    /// Only the first link installs the schema. If the schema is gone later, so are its leases, and
    /// installing it again would hide that.
    const fn install_policy(&self) -> InstallPolicy {
        if self.has_ever_connected() { InstallPolicy::Never } else { self.shared.settings.install }
    }

    /// Records the success of the attempt to connect that `began` at this time.
    fn record_new_link(&mut self, link: &Link, began: Timestamp) {
        let Shared { settings, inbox, .. } = self.shared;
        let is_reconnect = self.has_ever_connected();

        self.detector = Arc::new(FailureDetector::new(settings.response_timeout));
        self.detector.note_established();
        self.detector.count_stalls();
        self.last_connect_time = Some(settings.dialer.runtime.now().since(began));

        if is_reconnect {
            inbox.revocations.notify_may_have_missed();
        } else if let Some(found) = &link.outdated_schema {
            let server = &settings.dialer.display_name;
            observe::warn!(server, "{} -> {}", found.reason, found.remedy);
        }
    }

    /// Keeps the link for the next round trip, and delivers the notifications that it has received.
    pub(crate) fn put_back(&mut self, mut link: Link) {
        let received = link.socket.take_notifications();
        for message in &received.messages {
            self.shared.inbox.deliver_notification(message);
        }
        if received.has_overflowed {
            self.shared.inbox.report_dropped_notifications();
        }

        self.link = Some(link);
    }

    /// Begins an idle period, and returns whether the link is worth keeping. If not, the caller
    /// must [`close`](Self::close) it.
    ///
    /// Only a direct link to the URL's only host is kept. Behind a pooler, it could occupy a shared
    /// session. Among several hosts, only a new link finds the latest primary.
    pub(crate) fn keep_while_idle(&mut self) -> bool {
        let has_one_host = self.shared.settings.dialer.hosts.len() == 1;
        let direct_session = self.link.as_ref().and_then(|link| link.direct_session);

        self.idle = match direct_session {
            Some(session) if has_one_host => IdleState::Kept(session),
            _ => IdleState::Closed,
        };
        self.idle.is_kept()
    }

    /// Whether the last round trip was the first on a kept link, and has lost that link.
    pub(crate) const fn was_stale(&self) -> bool {
        matches!(self.idle, IdleState::Stale { .. })
    }

    /// Whether this link has replaced a stale one, whose call can no longer take effect.
    pub(crate) fn has_ended_stale_session(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.predecessor == Predecessor::Ended)
    }

    /// Whether the link listens for notifications. `Never` while there is no link.
    pub(crate) fn listening(&self) -> Listening {
        self.link.as_ref().map_or(Listening::Never, |link| link.channel.listening)
    }

    /// Tells the waiters whether notifications arrive. With a `listen_url`, the listener does that.
    fn report_listening(&self) {
        if self.shared.settings.listen_dialer.is_some() {
            return;
        }
        match self.listening() {
            Listening::On => self.shared.inbox.record_receiving(),
            Listening::Off | Listening::Never => self.shared.inbox.record_not_receiving(),
        }
    }

    /// Returns a function that says whether a probe has seen the server executing the current call.
    /// Callers then keep waiting. An explicit `response_timeout` is strict, so it rules that out.
    pub(crate) fn server_is_working_fn(&self) -> impl Fn() -> bool + use<'a> {
        let settings = &self.shared.settings;
        let detector = Arc::clone(&self.detector);
        let has_default_timeout = matches!(settings.response_timeout, Timeout::Default(_));
        move || has_default_timeout && detector.is_stalled(settings.dialer.runtime.now())
    }

    /// Records that the last call has waited for a commit.
    pub(crate) const fn note_commit(&mut self) {
        if let Some(link) = &mut self.link {
            link.latency.mark_last_as_commit();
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

    /// Closes the link, and gives the next call time to connect.
    pub(crate) fn close(&mut self) {
        if let Some(link) = self.link.take() {
            link.close();
        }
        self.idle = IdleState::Closed;
        self.backoff.record_close();
        self.shared.readiness.become_idle(self.allowance());
    }

    /// How long callers wait for a new link after an idle period, on top of their own timeouts.
    fn allowance(&self) -> Duration {
        match (self.shared.settings.dialer.timeout, self.last_connect_time) {
            (Timeout::Default(timeout), Some(last)) => timeout.min(last + RECONNECT_MARGIN),
            (timeout, _) => timeout.get(),
        }
    }
}

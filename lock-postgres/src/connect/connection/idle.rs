//! Keeps or closes the main connection while the process is idle, and tracks its [`IdleState`].
//!
//! An idle process may keep its connection, which a proxy can drop unnoticed. If the next round
//! trip fails, the connection was *stale*. That is no outage: callers get extra time to reconnect,
//! and the new connection ends the old one's session on the server (see [`Predecessor`]).
//!
//! ```text
//! Active ── idle ──> Closed ── begins to connect ──> Active
//! Active ── idle ──> Kept ──── response ───────────> Active
//!                    Kept ──── failure ──> Stale ── begins to connect ──> Replacing ──> Active
//!                    Kept ──── closed while idle ──> Closed
//!                    Kept ──── lost without a call, begins to connect ──> Replacing
//! ```

use std::time::Duration;

use leasehold::Timestamp;
use leasehold_net::Timeout;

use super::Connection;
use crate::connect::predecessor::{Predecessor, Session};

/// After an idle period, callers wait as long as the last connection took, plus this margin.
const RECONNECT_MARGIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) enum IdleState {
    /// No idle period affects the connection any more.
    Active,
    /// The connection was closed for the idle period, and no attempt to connect has followed.
    Closed,
    /// The connection with this session was kept, and has not responded since.
    Kept(Session),
    /// The first round trip on the kept connection has failed, after taking `time_lost`.
    Stale { session: Session, time_lost: Duration },
    /// Attempts to replace the connection with this session have begun, and none has succeeded.
    Replacing(Session),
}

enum Reconnect {
    Ordinary,
    /// Callers get extra time for this attempt, less what they have lost on a stale connection.
    FirstAfterIdle {
        time_lost: Duration,
    },
}

impl IdleState {
    pub(super) const fn is_kept(self) -> bool {
        matches!(self, Self::Kept(_))
    }

    /// Records that an attempt to connect begins.
    const fn begin_reconnect(&mut self) -> Reconnect {
        match *self {
            Self::Active | Self::Replacing(_) => Reconnect::Ordinary,
            Self::Closed => {
                *self = Self::Active;
                Reconnect::FirstAfterIdle { time_lost: Duration::ZERO }
            }
            // The kept connection has ended before any call was sent on it.
            Self::Kept(session) => {
                *self = Self::Replacing(session);
                Reconnect::FirstAfterIdle { time_lost: Duration::ZERO }
            }
            Self::Stale { session, time_lost } => {
                *self = Self::Replacing(session);
                Reconnect::FirstAfterIdle { time_lost }
            }
        }
    }

    /// Records that an attempt has succeeded. Returns the session that the new connection must end.
    pub(super) const fn finish_reconnect(&mut self) -> Predecessor {
        let Self::Replacing(session) = *self else { return Predecessor::None };
        *self = Self::Active;
        Predecessor::Stale(session)
    }
}

impl Connection<'_> {
    /// Closes the link, unless it is a direct one to the URL's only host.
    ///
    /// Behind a pooler, a kept link could occupy a shared session. Among several hosts, only a new
    /// link finds the latest primary.
    pub(crate) fn begin_idle_period(&mut self) {
        let has_one_host = self.shared.settings.dialer.hosts.len() == 1;
        let direct_session = self.link.as_ref().and_then(|link| link.direct_session);

        match direct_session {
            Some(session) if has_one_host => self.idle = IdleState::Kept(session),
            _ => self.close(),
        }
    }

    /// Whether the last round trip was the first on a kept link, and has lost that link.
    pub(crate) const fn was_stale(&self) -> bool {
        matches!(self.idle, IdleState::Stale { .. })
    }

    /// Whether this link has replaced a stale one, whose call can no longer take effect.
    pub(crate) fn has_ended_stale_session(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.predecessor == Predecessor::Ended)
    }

    /// Call this when connecting begins. After an idle period, it suspends the callers' timeouts.
    pub(super) fn give_callers_time_if_idle(&mut self, now: Timestamp) {
        if let Reconnect::FirstAfterIdle { time_lost } = self.idle.begin_reconnect() {
            let waiting_since = now.before(time_lost);
            self.shared.readiness.allow_reconnect_until(waiting_since + self.allowance());
        }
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

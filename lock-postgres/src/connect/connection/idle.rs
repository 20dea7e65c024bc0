//! [`IdleState`]: what has become of the main connection since the process was last idle.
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

use crate::connect::predecessor::{Predecessor, Session};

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

pub(super) enum Reconnect {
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
    pub(super) const fn begin_reconnect(&mut self) -> Reconnect {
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
        let Self::Replacing(session) = *self else { return Predecessor::Unknown };
        *self = Self::Active;
        Predecessor::Stale(session)
    }
}

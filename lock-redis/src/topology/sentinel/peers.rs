//! What one Sentinel knows of its *peers*, the other Sentinels. With that, a single response can
//! vouch for enough of them, even if the URL lists only a few Sentinels.
//!
//! Sentinels hear from each other in two ways. Each publishes a *hello* every 2 s, which names the
//! primary, and each answers the pings of its peers with a *pong*. A Sentinel that has just started
//! or was paused takes old hellos for new ones, so this module discounts those.

use std::time::Duration;

use leasehold::Result;
use redis::{RedisResult, Value, from_redis_value_ref};

use super::fields::{Fields, millis};
use crate::{error, info::field, reply};

/// A starting Sentinel treats the peers in its configuration file as just seen. It has read that
/// file within this time.
const SENTINEL_STARTUP_TIME: Duration = Duration::from_millis(100);

/// A Sentinel sends a ping no sooner than this after the last pong.
const MIN_PING_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug)]
pub(super) enum Peers {
    /// The age of each peer's last credible hello, newest first. A hello names the primary, so that
    /// peer knew of no later failover at the time.
    Hellos(Vec<Duration>),
    /// Listing the peers is denied, but `SENTINEL CKQUORUM` says that most are reachable.
    QuorumReachable,
    /// Listing the peers is denied, and `SENTINEL CKQUORUM` says that too few are reachable.
    QuorumUnreachable,
    /// Both commands are denied.
    Unknown,
}

impl Peers {
    /// Parses the response to `SENTINEL SENTINELS`. `master` and `info` are the responses to
    /// `SENTINEL MASTER` and `INFO`, which show when the Sentinel has started or was paused.
    pub(super) fn from_list(list: &Value, master: &Fields, info: Option<&Value>) -> Self {
        let watched_for = uninterrupted_watch(master, info);
        let peers: Vec<Fields> = from_redis_value_ref(list).unwrap_or_default();
        let ages = peers.iter().filter_map(last_contact);
        // A hello counts only if it has arrived after that start or pause.
        let mut ages: Vec<_> =
            ages.filter(|age| *age + SENTINEL_STARTUP_TIME < watched_for).collect();
        ages.sort_unstable();
        Self::Hellos(ages)
    }

    /// Parses the response to `SENTINEL CKQUORUM`.
    pub(super) fn from_quorum_check(result: RedisResult<Value>) -> Result<Self> {
        match result {
            Ok(_) => Ok(Self::QuorumReachable),
            Err(error) => match error.code() {
                Some("NOQUORUM") => Ok(Self::QuorumUnreachable),
                Some(_) => Ok(Self::Unknown),
                None => Err(error::command(error)),
            },
        }
    }
}

/// How long ago a peer was certainly in contact, or `None` if it never was. A hello may have been
/// read late, so it counts as no newer than the peer's last pong.
fn last_contact(peer: &Fields) -> Option<Duration> {
    let pong = millis(peer, "last-ok-ping-reply")?;
    let pending_ping = millis(peer, "last-ping-sent")?;
    let hello = millis(peer, "last-hello-message")?;

    // A peer that has never responded seems to have a pong too: its age counts from when the
    // Sentinel learned of the peer, like that of the first ping. A real pong has either answered
    // the last ping, or is clearly older than the ping that is pending.
    let is_ping_answered = pending_ping.is_zero();
    let is_pong_older_than_ping = pending_ping + MIN_PING_INTERVAL < pong;
    let has_responded = is_ping_answered || is_pong_older_than_ping;
    has_responded.then_some(hello.max(pong))
}

/// How long the Sentinel has watched this primary without being paused.
fn uninterrupted_watch(master: &Fields, info: Option<&Value>) -> Duration {
    let watched_for = millis(master, "role-reported-time").unwrap_or_default();
    time_since_pause(info).map_or(watched_for, |running_for| watched_for.min(running_for))
}

/// How long ago the Sentinel's process was paused. `INFO` shows a pause for 30 s, as *TILT mode*.
/// Returns `None` if it shows none.
fn time_since_pause(info: Option<&Value>) -> Option<Duration> {
    let info = reply::text(info?)?;
    if field(info, "sentinel_tilt") != Some("1") {
        return None;
    }

    // Before Redis 7 this field is missing, and the pause counts as having just ended.
    let seconds =
        field(info, "sentinel_tilt_since_seconds").and_then(|seconds| seconds.parse().ok());
    Some(Duration::from_secs(seconds.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The age of a peer's last contact, given those of its hello, pong and pending ping in ms.
    fn contact_age(hello: u64, pong: u64, pending_ping: u64) -> Option<u128> {
        let fields = [
            ("last-hello-message", hello),
            ("last-ok-ping-reply", pong),
            ("last-ping-sent", pending_ping),
        ];
        let peer = fields.map(|(name, age)| (name.to_owned(), age.to_string())).into();
        last_contact(&peer).map(|age| age.as_millis())
    }

    #[test]
    fn peer_contact_needs_both_a_hello_and_a_pong() {
        assert_eq!(contact_age(1_500, 300, 0), Some(1_500));
        assert_eq!(contact_age(200, 1_050, 20), Some(1_050));
        assert_eq!(contact_age(254, 13_745, 12_700), Some(13_745), "the hello was read late");
        assert_eq!(contact_age(400, 401, 400), None, "the peer has never responded");
    }
}

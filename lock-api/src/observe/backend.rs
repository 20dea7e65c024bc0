//! Functions that backends call to record metrics that only they can observe.

use std::time::Duration;

use super::emit::{self, series};

/// Records that a waiter joined a queue behind `ahead` other waiters.
pub fn queued(ahead: usize) {
    emit::number(series!(QUEUE_AHEAD), u32::try_from(ahead).unwrap_or(u32::MAX));
}

/// Records an upper bound on the latency between granting a key and notifying its waiter.
pub fn handed_over(latency: Duration) {
    emit::seconds(series!(HANDOFF), latency);
}

/// Records the result of checking a server for data loss.
///
/// `left` is the remaining quarantine, or zero if the server may grant locks.
pub fn quarantine(left: Duration) {
    if !left.is_zero() {
        emit::count(series!(QUARANTINES));
    }
    emit::set_seconds(series!(QUARANTINE), left);
}

/// Updates the remaining time of a quarantine that was reported with [`quarantine`].
pub fn quarantine_left(left: Duration) {
    emit::set_seconds(series!(QUARANTINE), left);
}

/// Records that the quarantine has ended.
pub fn quarantine_over() {
    emit::set_seconds(series!(QUARANTINE), Duration::ZERO);
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// The connection sends commands.
    Commands,
    /// The connection receives notifications from the server.
    Subscription,
}

/// Records a reconnection attempt and whether it succeeded.
pub fn reconnected(link: Link, connected: bool) {
    let series = match (link, connected) {
        (Link::Commands, true) => series!(CONNECTS, "link" => "commands", "outcome" => "connected"),
        (Link::Commands, false) => series!(CONNECTS, "link" => "commands", "outcome" => "failed"),
        (Link::Subscription, true) => {
            series!(CONNECTS, "link" => "subscription", "outcome" => "connected")
        }
        (Link::Subscription, false) => {
            series!(CONNECTS, "link" => "subscription", "outcome" => "failed")
        }
    };
    emit::count(series);
}

/// Records a forward or backward step of a server's clock.
pub fn clock_stepped(forward: bool) {
    let series = match forward {
        true => series!(CLOCK_STEPS, "direction" => "forward"),
        false => series!(CLOCK_STEPS, "direction" => "back"),
    };
    emit::count(series);
}

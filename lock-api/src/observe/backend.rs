//! What only a backend can see, for backends to report.

use std::time::Duration;

use super::emit::{self, series};

/// Reports that a waiter joined a key's queue, behind this many others.
pub fn queued(ahead: usize) {
    emit::number(series!(QUEUE_AHEAD), u32::try_from(ahead).unwrap_or(u32::MAX));
}

/// Reports that a waiter was notified that it got a freed key, at most this long after the grant.
pub fn handed_over(latency: Duration) {
    emit::seconds(series!(HANDOFF), latency);
}

/// Reports the answer of a server that was asked whether it may have lost data. `left` is for how
/// long it must grant nothing, or zero if it may grant locks.
pub fn quarantine(left: Duration) {
    if !left.is_zero() {
        emit::count(series!(QUARANTINES));
    }
    emit::set_seconds(series!(QUARANTINE), left);
}

/// Reports for how much longer a server grants nothing, after [`quarantine`] reported its
/// quarantine.
pub fn quarantine_left(left: Duration) {
    emit::set_seconds(series!(QUARANTINE), left);
}

/// Reports that the quarantine is over.
pub fn quarantine_over() {
    emit::set_seconds(series!(QUARANTINE), Duration::ZERO);
}

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Commands.
    Commands,
    /// Messages from the server.
    Subscription,
}

/// Reports an attempt to make a lost connection again, and whether it succeeded.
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

/// Reports that a server's clock stepped, forward or back.
pub fn clock_stepped(forward: bool) {
    let series = match forward {
        true => series!(CLOCK_STEPS, "direction" => "forward"),
        false => series!(CLOCK_STEPS, "direction" => "back"),
    };
    emit::count(series);
}

//! Checks that the network lets a lease holder reconnect in time after its server is replaced.
//!
//! The new server pauses new locks for a *quarantine*, which by default can be as short as 2 s. In
//! that time, a holder must notice its dead connection, reconnect, and reclaim its leases. It
//! notices with a *knock*: a test connection without a handshake. A *full* quarantine outlasts all
//! leases, so it does not depend on any of this.

use super::{
    facts::{Facts, Knocks},
    finding::{Check, Finding, Severity, finding},
    lost_data::USE_FULL_QUARANTINE,
};
use crate::timing::PROMPT_ROUND_TRIP;

/// Warns of a round trip that is too long for the default quarantine. With a full quarantine or
/// none, it does not matter how soon a holder reconnects.
pub(super) fn distance(facts: &Facts) -> Option<Finding> {
    let must_reconnect_soon = facts.quarantine.is_some() && !facts.has_full_quarantine();
    (must_reconnect_soon && facts.round_trip > PROMPT_ROUND_TRIP).then(|| {
        let reason = format!(
            "a round trip takes {} ms, and safe recovery needs at most {} ms: if the server is replaced, a holder on this host can reconnect too late, so two processes can hold one key",
            facts.round_trip.as_micros().div_ceil(1_000),
            PROMPT_ROUND_TRIP.as_millis()
        );
        let remedy = format!("run the holders closer to the server, or {USE_FULL_QUARANTINE}");
        finding(Check::Network, Severity::Warn, reason, remedy)
    })
}

/// Warns of a proxy behind which a dead connection looks like a stalled server. This applies even
/// with a full quarantine, since leases expire while the holder waits on that connection.
pub(super) fn ignored_knock(facts: &Facts) -> Option<Finding> {
    (facts.knocks == Some(Knocks::Ignored)).then(|| {
        finding(
            Check::Network,
            Severity::Warn,
            "the server or its proxy ignores a knock (a test connection without a handshake): a dead connection is then replaced only after 30 s, so leases can be lost, and two processes can hold one key after a restart or failover",
            format!("make the proxy close connections whose handshake fails, or set a TTL of 60 s and {USE_FULL_QUARANTINE}"),
        )
    })
}

/// Warns of a proxy behind which an idle server looks busy, unless a full quarantine makes up for
/// it.
pub(super) fn slow_knock(facts: &Facts) -> Option<Finding> {
    let Some(Knocks::Answered { fastest, limit }) = facts.knocks else { return None };
    (fastest > limit && !facts.has_full_quarantine()).then(|| {
        let reason = format!(
            "the fastest of three knocks took {} ms, and the failure detector allows {} ms: new connections are slow. If the server is replaced, a holder on this host notices that too late, so two processes can hold one key",
            fastest.as_micros().div_ceil(1_000),
            limit.as_millis()
        );
        let remedy = format!("speed up the proxy's connection setup, for example by caching DNS, or connect directly, or {USE_FULL_QUARANTINE}");
        finding(Check::Network, Severity::Warn, reason, remedy)
    })
}

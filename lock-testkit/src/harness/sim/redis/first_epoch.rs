//! Shortens the initial quarantine of new servers to one second.
//!
//! The manual promises that value, so that users can time their plans whatever the backend's
//! minimum quarantine is. It is safe because no lease can be older than these servers.

use leasehold_redis::__internal::{LEAST_QUARANTINE_INDEX, SHORTEST_QUARANTINE};

use super::{
    process::{Bytes, text},
    records,
};

/// The quarantine of a new server, in µs.
const FIRST_QUARANTINE: &[u8] = b"1000000";

/// Rewrites the quarantine argument of a heartbeat that requests the minimum. Other commands are
/// left unchanged.
pub(super) fn shorten_quarantine(command: &mut [Bytes]) {
    if let [_eval, _script, key_count, args @ ..] = command
        && args.first().is_some_and(|name| records::is_epoch_key(name))
        && let Ok(key_count) = text(key_count).parse::<usize>()
        && let Some(quarantine) = args.get_mut(key_count + LEAST_QUARANTINE_INDEX)
        && text(quarantine).parse() == Ok(SHORTEST_QUARANTINE.as_micros())
    {
        *quarantine = FIRST_QUARANTINE.into();
    }
}

//! New servers grant a second after their first use, whatever the backend's shortest quarantine is.
//! The times in stored plans count on that. It is safe, since no lease is older than these servers.

use leasehold_redis::__internal::{LEAST_QUARANTINE_INDEX, SHORTEST_QUARANTINE};

use super::{
    process::{Bytes, text},
    stored,
};

/// The quarantine of a new server, in µs.
const FIRST_QUARANTINE: &[u8] = b"1000000";

/// If this command is a heartbeat that asks for the shortest quarantine, lets it ask for a second.
pub(super) fn shorten_quarantine(command: &mut [Bytes]) {
    if let [_eval, _script, keys, words @ ..] = command
        && words.first().is_some_and(|name| stored::is_life(name))
        && let Ok(keys) = text(keys).parse::<usize>()
        && let Some(quarantine) = words.get_mut(keys + LEAST_QUARANTINE_INDEX)
        && text(quarantine).parse() == Ok(SHORTEST_QUARANTINE.as_micros())
    {
        *quarantine = FIRST_QUARANTINE.into();
    }
}

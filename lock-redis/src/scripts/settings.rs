//! What the scripts are adapted to: the client's [`Settings`] and the server's [`Dialect`]. These
//! and the protocol's durations are written into the Lua code, by [`expand`].

use std::time::Duration;

use super::constants::{
    RECORD_MARGIN_MS, STATE_HELD, STATE_ON_HOLD, STATE_RELEASED, STATE_RELEASING,
    USED_BEFORE_MIGRATION, USED_EARLIER, USED_IN_EPOCH,
};
use crate::timing::{
    CONFIRMATION_TTL, CONTACT_LOSS_LIMIT, MAX_PREPUBLISHED_TTL, MAX_RESTART_LAG,
    REGISTRATION_MARGIN, RENEWAL_PAUSE, SHORTEST_QUARANTINE, UNLISTED_LIMIT,
};

/// A record (the Redis string of a lock key) in use gets the Redis TTL `record_ttl` plus this. So a
/// client that renews that TTL only once in this time still keeps the record for `record_ttl`.
const EXTRA_RECORD_TTL: Duration = Duration::from_secs(1_000);

/// The longest lease TTL that the fast paths grant. They give every record the same Redis TTL, at
/// least 24 h, and the record must outlive the lease.
pub(crate) const MAX_FAST_TTL: Duration =
    Duration::from_millis(24 * 60 * 60 * 1_000 - RECORD_MARGIN_MS);

/// The TTL of an offer: the short lease that a waiter gets until it confirms that it is alive.
const OFFER_TTL: Duration = Duration::from_secs(3);

/// The settings that are written into the scripts.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// How long the record of a key is kept at least after a grant, unless the lease is released.
    pub(crate) record_ttl: Duration,
    /// How long the id of an ended lease is remembered, to reject delayed requests with that id.
    pub(crate) tombstone_ttl: Duration,
    /// The prefix of every Redis key that the scripts use, except plain lock keys.
    pub(crate) prefix: String,
    /// Whether the locks are plain keys: values that other libraries use as locks too, under the
    /// same names. Otherwise they are records.
    pub(crate) plain: bool,
    /// Whether the server is a node of a Cluster.
    pub(crate) cluster: bool,
    /// Whether the client detects a data loss, and then pauses new locks while leases are restored.
    pub(crate) has_quarantine: bool,
    /// Replaces the part that reads the server's clock. Tests use it to set the time.
    pub(crate) clock: Option<String>,
}

/// The properties of a server that its scripts are adapted to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dialect {
    /// Whether the server supports script flags, as Redis 7 does.
    pub(crate) flags: bool,
    /// Whether keys in use get no TTL, because the server may evict those that have one.
    pub(crate) pinned: bool,
    /// Whether a random stored value reveals restarts, because `INFO` hides the server's id.
    pub(crate) stored_epoch_id: bool,
}

/// The Lua code for a placeholder, if it is defined here. Durations are in µs, unless the name ends
/// in `_ms`.
pub(super) fn expand(placeholder: &str, settings: &Settings, dialect: Dialect) -> Option<String> {
    let long_ttl = settings.record_ttl + EXTRA_RECORD_TTL;

    Some(match placeholder {
        "prefix" => settings.prefix.clone(),
        "cluster" => settings.cluster.to_string(),
        "has_quarantine" => settings.has_quarantine.to_string(),
        "pinned" => dialect.pinned.to_string(),
        "stored_epoch_id" => dialect.stored_epoch_id.to_string(),

        // The Redis TTLs of a key in use, and of a record without leases.
        "long_ttl_ms" => long_ttl.as_millis().to_string(),
        "idle_ttl_ms" => settings.tombstone_ttl.as_micros().div_ceil(1_000).to_string(),

        // Further arguments for the `SET` of a key in use.
        "ttl_option" if dialect.pinned => String::new(),
        "ttl_option" => format!(", 'PX', '{}'", long_ttl.as_millis()),

        // The token floor is a Redis key with a lower bound for new fencing tokens. With a
        // quarantine, a missing floor reveals a flush, so an ordinary `SET` must not create it.
        "xx_option" if settings.has_quarantine => ", 'XX'".to_owned(),
        "xx_option" => String::new(),

        // The `floor_state` of `group.lua` if the floor is missing. Without a quarantine, a missing
        // floor counts as below every token.
        "missing_floor_state" if settings.has_quarantine => "'none'".to_owned(),
        "missing_floor_state" => "'below'".to_owned(),

        "tombstone_ttl" => settings.tombstone_ttl.as_micros().to_string(),
        "max_fast_ttl" => MAX_FAST_TTL.as_micros().to_string(),
        "offer_ttl" => OFFER_TTL.as_micros().to_string(),
        "renewal_pause" => RENEWAL_PAUSE.as_micros().to_string(),
        "shortest_quarantine" => SHORTEST_QUARANTINE.as_micros().to_string(),
        "confirmation_ttl" => CONFIRMATION_TTL.as_micros().to_string(),
        "contact_loss_limit" => CONTACT_LOSS_LIMIT.as_micros().to_string(),
        "registration_margin" => REGISTRATION_MARGIN.as_micros().to_string(),
        "unlisted_limit" => UNLISTED_LIMIT.as_micros().to_string(),
        "max_restart_lag" => MAX_RESTART_LAG.as_micros().to_string(),
        "max_prepublished_ttl" => MAX_PREPUBLISHED_TTL.as_micros().to_string(),

        // Character classes for Lua patterns. `STATE_HELD` is a dash, so it has to come last.
        "any_state" => format!("[{STATE_ON_HOLD}{STATE_RELEASED}{STATE_RELEASING}{STATE_HELD}]"),
        "any_usage" => format!("[{USED_EARLIER}{USED_IN_EPOCH}{USED_BEFORE_MIGRATION}]"),

        _ => return None,
    })
}

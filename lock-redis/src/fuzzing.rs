//! Exposes the parsers and other code that needs no server to the fuzz targets. This is not public
//! API.
#![allow(missing_docs, reason = "hidden: for the fuzz targets alone")]

use leasehold::{LockKey, Ttl};

use crate::{key::Keyspace, queue::Push, reply, topology};

/// Runs every response parser on these bytes.
pub fn read_reply(wire: &[u8]) {
    let Ok(value) = redis::parse_redis_value(wire) else {
        return;
    };
    let _acquired = reply::acquired(&value, Ttl::MIN);
    let _released = reply::released(&value);
    let _inspected = reply::inspected(&value);
    let _heartbeat = reply::heartbeat(&value);
    let _pieces = reply::pieces(&value);
    let _revoked = reply::revoked(&value);
    let _downgraded = reply::downgraded(&value);
    topology::learn_slots(&value);

    // This reply has the server's time, and then one entry per lease.
    let leases = match &value {
        redis::Value::Array(parts) => parts.len().saturating_sub(1),
        _ => 1,
    };
    if let Ok(extended) = reply::extended(&value, leases) {
        assert_eq!(extended.results.len(), leases, "an answer to each lease");
    }
}

/// Whether a pub/sub message parses.
pub fn read_push(text: &str) -> bool {
    Keyspace::new("lh").ok().and_then(|keyspace| Push::read(text, &keyspace)).is_some()
}

/// Encodes a lock key as a Redis key, and decodes it again. Returns both results.
pub fn there_and_back(key: &LockKey) -> Option<(String, Option<LockKey>)> {
    let keyspace = Keyspace::new("lh").ok()?;
    let name = keyspace.record(key);
    let back = keyspace.key(&name);
    Some((name, back))
}

/// Decodes a Redis key into its lock key.
pub fn key_of(name: &str) -> Option<LockKey> {
    Keyspace::new("lh").ok()?.key(name)
}

//! The times on which recovery rests. `docs/invariants.md` has the argument.
//!
//! Released processes count on these values when they share a server with this one.

use std::time::Duration;

/// How often a process renews its entry in the registry, checks that the server is in the same
/// epoch, and asks the Sentinels or the Cluster for the primary.
pub(crate) const BEAT: Duration = Duration::from_secs(3);

/// How much longer than its longest lease a process is registered. This covers a late heartbeat,
/// and an entry that the server loses in a crash.
pub(crate) const REGISTERED_LONGER: Duration = Duration::from_secs(5);

/// How long a new epoch stays closed at least, so that holders can come back.
pub(crate) const GRACE: Duration = Duration::from_secs(1);

/// With Sentinels or in a Cluster: for how long a primary's grants count after it was confirmed.
pub(crate) const CONFIRMED_FOR: Duration = Duration::from_secs(3);

/// The time between two heartbeats while only the replicas confirm a primary. They report each
/// within a second, so one of them is always recent enough.
pub(crate) const FOR_REPLICAS: Duration = Duration::from_millis(1_500);

/// After this long without contact, a process gives up the leases that no replicated manifest
/// covers.
pub(crate) const DOUBT: Duration = Duration::from_secs(4);

/// A manifest covers the renewals of a lease in advance, up to this ttl. A longer lease is
/// published with each grant and renewal, before its holder relies on it.
pub(crate) const PUBLISHED_AHEAD: Duration = Duration::from_secs(60);

const _: () = {
    let beat = BEAT.as_millis();
    assert!(
        beat < REGISTERED_LONGER.as_millis(),
        "an entry must outlast a lease since its heartbeat"
    );
    assert!(beat <= CONFIRMED_FOR.as_millis(), "a process must find a new primary in its grace");
    assert!(beat < DOUBT.as_millis(), "a process that is in contact must give up nothing");
};

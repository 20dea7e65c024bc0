//! Checks whether the server's `maxmemory-policy` can evict a held lock, which would then be
//! granted a second time.
//!
//! An `allkeys-*` policy can evict any key, and a `volatile-*` policy only keys with a Redis TTL.
//! Under the latter, Leasehold's own records get no TTL while in use. A *plain key*, which is a
//! lock in the format of other libraries, always has one.

use super::{
    facts::Facts,
    finding::{Check, Finding, Severity, finding},
};
use crate::config::Stores;

pub(super) fn check(facts: &Facts) -> Option<Finding> {
    let Some(policy) = facts.maxmemory_policy.as_deref() else {
        return Some(unknown_policy(facts.stores));
    };

    let spares_locks = policy.starts_with("volatile-") && facts.stores != Stores::PlainKeys;
    if policy == "noeviction" {
        None
    } else if spares_locks {
        Some(evicts_waiters(policy))
    } else if facts.has_unlimited_memory {
        Some(evicts_locks_once_limited(policy, facts.stores))
    } else {
        Some(evicts_locks(policy, facts.stores))
    }
}

fn unknown_policy(stores: Stores) -> Finding {
    let reason =
        "could not read `maxmemory-policy`: under some policies, held locks can be evicted";
    if stores != Stores::PlainKeys {
        return finding(Check::Eviction, Severity::Warn, reason, safe_policy_advice(stores));
    }

    // Services that hide the policy may default to `volatile-lru`, which evicts plain keys.
    let remedy = "use `RedisBackend`, or make sure that the policy is `noeviction`, and then set `unsafe_settings` to `warn`";
    finding(Check::Eviction, Severity::Refuse, reason, remedy)
}

fn evicts_waiters(policy: &str) -> Finding {
    let reason = format!(
        "maxmemory-policy is `{policy}`: held locks can't be evicted, but a waiter can lose its place in the queue when memory is short"
    );
    let remedy = "if waiters must keep their order, use a separate server for locks";
    finding(Check::Eviction, Severity::Note, reason, remedy)
}

fn evicts_locks_once_limited(policy: &str, stores: Stores) -> Finding {
    let reason = format!(
        "maxmemory-policy is `{policy}`: as soon as `maxmemory` is set, held locks can be evicted"
    );
    finding(Check::Eviction, Severity::Warn, reason, safe_policy_advice(stores))
}

fn evicts_locks(policy: &str, stores: Stores) -> Finding {
    let reason = format!(
        "maxmemory-policy is `{policy}`: when memory is short the server evicts held locks, and grants them to others"
    );
    let advice = safe_policy_advice(stores);
    let remedy = format!(
        "{advice}. As a last resort, set `unsafe_settings` to `warn`, at the risk that two processes hold one key"
    );
    finding(Check::Eviction, Severity::Refuse, reason, remedy)
}

const fn safe_policy_advice(stores: Stores) -> &'static str {
    match stores {
        Stores::PlainKeys => {
            "move any cache to another server, and only then set `maxmemory-policy noeviction`, under which a full server rejects all writes"
        }
        Stores::Records | Stores::FencedValues => {
            "if the server is not a cache, set `maxmemory-policy noeviction`. On a cache, set `volatile-lru` only if every cached key has a TTL, or its writes will fail when it is full. Otherwise use a separate server for locks"
        }
    }
}

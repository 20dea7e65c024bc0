//! The error and the finding for a server that is sharded behind one address.

use leasehold::Error;

use super::{
    facts::Facts,
    finding::{Check, Finding, Severity, finding},
};
use crate::config::Stores;

const SHARDED: &str = "the server is sharded behind one address, and rejects scripts whose keys are in several slots (`CROSSSLOT`)";

/// The error for a client with quarantine, which can't take any lock there.
pub(crate) fn sharding_error(stores: Stores) -> Error {
    Error::unsupported(format!("{SHARDED}: {}", remedy(stores)))
}

/// The warning for a client without quarantine, whose operations can work unless they are batched.
pub(crate) fn sharding(facts: &Facts) -> Option<Finding> {
    facts.sharded.then(|| {
        let reason = format!("{SHARDED}: renewals will fail, and concurrent requests can fail too");
        finding(Check::Role, Severity::Warn, reason, remedy(facts.stores))
    })
}

fn remedy(stores: Stores) -> &'static str {
    if stores == Stores::PlainKeys {
        "use a database without clustering for `PlainRedis`"
    } else {
        "set `prefix` to a hash tag, such as `{lh}`, or use a database without clustering. Processes with different prefixes or databases don't exclude each other"
    }
}

//! The log events and metrics of recovery.

use leasehold::observe;
use redis::ConnectionAddr;

use super::decisions::Log;
use crate::{key::Keyspace, timing::CONTACT_LOSS_LIMIT};

pub(super) fn write(log: Log, server: &ConnectionAddr, keyspace: &Keyspace) {
    let server = server.to_string();
    match log {
        Log::Closed(left) => {
            observe::backend::quarantine(left);
            observe::info!(
                server,
                "the server restarted, was flushed, or is used for the first time: new locks wait until processes that may hold some are back"
            );
        }
        Log::StillClosed(left) => observe::backend::quarantine_left(left),
        Log::Opened { reclaimed: restated, took } => {
            observe::backend::quarantine_over();
            observe::info!(server, restated, ?took, "the server grants new locks again");
        }
        Log::Awaits { awaited, some, left } => {
            let names: Vec<_> = some.iter().map(ToString::to_string).collect();
            observe::warn!(
                server,
                awaited,
                names = names.join(", "),
                ?left,
                "new locks wait for processes that may hold some and are not back. If they are gone for good: redis-cli{} SET {} open",
                if keyspace.is_on_node() { " -c" } else { "" },
                keyspace.epoch()
            );
        }
        Log::NotReclaimed(record) => observe::warn!(
            record,
            "a lease can't be reclaimed: its key was granted again, or revoked"
        ),
        Log::Missed => observe::warn!(
            "a lease is lost: the server did not know of it for a time, and may have granted its \
             key to another"
        ),
        Log::ReclaimedForAbsent { process, leases } => {
            observe::info!(server, %process, leases, "reclaimed for an absent process");
        }
        Log::NotReclaimedForAbsent { error, is_lasting } => {
            let error = &error as &dyn std::error::Error;
            if is_lasting {
                observe::warn!(
                    server,
                    error,
                    "new locks wait: the leases of an absent process can't be reclaimed"
                );
            } else {
                observe::debug!(server, error, "can't reclaim for an absent process");
            }
        }
    }
}

pub(super) fn giving_up(leases: usize) {
    observe::warn!(
        leases,
        "the primary has been out of reach for {CONTACT_LOSS_LIMIT:?}: giving up the leases that its replicas \
         have not confirmed"
    );
}

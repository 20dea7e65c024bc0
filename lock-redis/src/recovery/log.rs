//! What the log and the metrics say of the roll call.

use std::time::Duration;

use leasehold::{Timestamp, observe};
use redis::ConnectionAddr;

use crate::{
    connection::{Epoch, Grants},
    key::Keyspace,
    scripts::GRACE,
};

/// Processes that come back after a restart usually do so within this time.
pub(super) const COME_BACK: Duration = Duration::from_secs(5);

/// Reports an answer to a roll call. Each message is logged once in an epoch.
pub(super) fn report_answer(
    server: &ConnectionAddr,
    keyspace: &Keyspace,
    epoch: &Epoch,
    grants: Grants,
    now: Timestamp,
) {
    let server = server.to_string();
    let left = epoch.remaining_quarantine(now);
    if grants == Grants::All {
        if epoch.say_open() {
            observe::backend::quarantine_over();
            let (restated, took) = (epoch.restated(), now.since(epoch.met()));
            tracing::info!(server, restated, ?took, "the server grants new locks again");
        }
    } else if epoch.say_closed() {
        observe::backend::quarantine(left);
        tracing::info!(
            server,
            "the server restarted, or is used for the first time: new locks wait until processes that may hold some are back"
        );
    } else {
        observe::backend::quarantine_left(left);
    }
    let lasts = now.since(epoch.met()) > COME_BACK && left > GRACE;
    if grants == Grants::Awaits && lasts && epoch.say_awaits() {
        let last = epoch.last_answer();
        let names: Vec<_> = last.names.iter().map(ToString::to_string).collect();
        tracing::warn!(
            server,
            awaited = last.awaited,
            names = names.join(", "),
            ?left,
            "new locks wait for processes that may hold some and are not back. If they are gone for good: redis-cli{} SET {} open",
            if keyspace.is_on_node() { " -c" } else { "" },
            keyspace.life()
        );
    }
}

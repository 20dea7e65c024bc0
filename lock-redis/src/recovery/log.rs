//! What the log and the metrics say of the recovery.

use std::time::Duration;

use leasehold::{Timestamp, observe};
use redis::ConnectionAddr;

use crate::{
    connection::{Epoch, Grants},
    key::Keyspace,
    timing::{DOUBT, GRACE},
};

/// Processes that come back after a restart usually do so within this time.
pub(super) const COME_BACK: Duration = Duration::from_secs(5);

/// Reports an answer to a heartbeat. Each message is logged once in an epoch.
pub(super) fn report_answer(
    server: &ConnectionAddr,
    epoch: &Epoch,
    grants: Grants,
    now: Timestamp,
) {
    let server = server.to_string();
    let left = epoch.remaining_quarantine(now);
    if grants == Grants::All {
        if epoch.say_open() {
            observe::backend::quarantine_over();
            let (reclaimed, took) = (epoch.reclaimed(), now.since(epoch.met()));
            observe::info!(
                server,
                restated = reclaimed,
                ?took,
                "the server grants new locks again"
            );
        }
    } else if epoch.say_closed() {
        observe::backend::quarantine(left);
        observe::info!(
            server,
            "the server restarted, or is used for the first time: new locks wait until processes that may hold some are back"
        );
    } else {
        observe::backend::quarantine_left(left);
    }
}

/// Warns once in an epoch of a quarantine that needs an operator. One that ends by the manifests of
/// the absent does not, and ending it early would drop their leases.
pub(super) fn report_awaited(
    server: &ConnectionAddr,
    keyspace: &Keyspace,
    epoch: &Epoch,
    margin: Duration,
) {
    let last = epoch.last_answer();
    let age = Duration::from_micros(last.at.saturating_sub(last.since));
    let left = Duration::from_micros(last.closed.saturating_sub(last.at));
    if last.grants() == Grants::Awaits && is_unusual(age, left, margin) && epoch.say_awaits() {
        let names: Vec<_> = last.names.iter().map(ToString::to_string).collect();
        observe::warn!(
            server = server.to_string(),
            awaited = last.awaited,
            names = names.join(", "),
            ?left,
            "new locks wait for processes that may hold some and are not back. If they are gone for good: redis-cli{} SET {} open",
            if keyspace.is_on_node() { " -c" } else { "" },
            keyspace.life()
        );
    }
}

/// Whether a quarantine that has lasted for `age` outlasts every one that ends by manifests.
fn is_unusual(age: Duration, left: Duration, margin: Duration) -> bool {
    age > COME_BACK && left > GRACE && age + left > margin + DOUBT + GRACE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_quarantines_need_no_operator() {
        let unusual = |age, left| {
            let [age, left, margin] = [age, left, 12].map(Duration::from_secs);
            is_unusual(age, left, margin)
        };
        assert!(!unusual(6, 2), "Sentinels");
        assert!(!unusual(6, 10), "replicas behind one address");
        assert!(!unusual(2, 3_600), "the process may still come back");
        assert!(unusual(6, 29));
    }
}

//! Releases an *orphan*: a lease that a reclaim may have stored again after its release.

use std::time::Duration;

use leasehold::{LeaseId, observe};

use super::send::send_on;
use crate::{
    connection::Connection,
    recovery::decisions::Request,
    scripts::{Op, constants::KIND_ABANDON},
};

/// A release that was in flight has usually completed after this time.
const ORPHAN_RELEASE_DELAY: Duration = Duration::from_secs(1);

/// Releases an orphaned lease in the background.
pub(super) fn release_orphan(connection: Connection, id: LeaseId, record: String) {
    connection.runtime().clone().spawn(Box::pin(async move {
        connection.runtime().sleep(ORPHAN_RELEASE_DELAY).await;
        let id_and_kind = format!("{} {KIND_ABANDON} ", id.expose_hex());
        let args = vec![id_and_kind, connection.epoch().release_arg()];
        let request = Request::Script { op: Op::Release, keys: vec![record], args };
        if let Err(error) = send_on(&connection, request).await {
            observe::debug!(%error, "a lease that nobody holds ends with its ttl");
        }
    }));
}
